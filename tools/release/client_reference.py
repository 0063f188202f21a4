"""Generates the Markdown reference of `zkstore.client` and `zkstore.testing` from signatures and docstrings."""

import ast
import inspect
import re
import textwrap
from annotationlib import Format
from collections import defaultdict
from collections.abc import Iterator, Mapping
from enum import Enum
from typing import Any, Final

import zkstore.client
from zkstore.common.failpoints import Injection
from zkstore.testing.chroot import Chroot
from zkstore.testing.proxy import FaultNotFiredError, Proxy
from zkstore.testing.requests import Fault, Request
from zkstore.testing.servers import Ensemble, Server, ServerFailedError

_WIDTH_MAX: Final = 100
_INTERNAL: Final = "Internal:"
"""A docstring with this prefix marks an internal method, which the reference omits."""
_MARKUP: Final = re.compile(r"`[^`]*`|\[[^]]+\]\([\w-]+\.md|([*<\[])")
_TWIN_SUMMARY: Final = re.compile(r"^An? `\w+` for threads(: `[^`]*`)?\.")
_RECURRING: Final = (
    "acl: Sequence[Acl] | None = None",
    "timeout_ms: float | None = None",
    "watch: EventReceiver | None = None",
)
"""Many methods have these parameters, so the page gives their types once."""

_NAMES_BY_PARAGRAPHS: Final = {
    1: """
        dial_tcp AddWatchMode Address Announcement.update ChangeKind Client.close Client.create_with_stat
        Client.double_barrier Client.history Client.in_background Client.open Client.session_lease DoubleBarrier.enter
        DoubleBarrier.leave Endpoint EventType Group.changes Group.is_behind Group.sync GuardedTransaction Held.is_lost
        Held.wait_lost Held.waiting History.children_at History.events History.records_at History.report_backup
        History.resolve History.segments History.slices HistoryFacts LiveService.changes LiveService.is_behind
        LiveService.sync LiveSetting.changes LiveSetting.is_behind Lock.contenders Lock.held_by Mirror.is_behind
        Mirror.is_exact Mirror.is_of_one_moment Mirror.snapshot Mirror.sync Mirror.unreadable Mirror.zxid
        MirrorSnapshot.is_complete PastEvent Queue.dead Queue.put_back Registration.update SessionLease.confirm
        SessionLease.is_over SessionLease.on_end SessionLease.relied_on Slice WatchEvent WatchKind Znode
        BarrierBrokenError InvalidSettingError LockLostError LockTimeoutError Chroot.child Ensemble.lead Proxy.check
        Proxy.crash_at Proxy.expire Proxy.lose_reply Proxy.lose_request Proxy.wait_until_healed Server.run
        Server.sessions Server.shun Server.start Request Client.failure Lock.release
    """,
    2: """
        Change Changes Client.children_of Client.children_with_data Client.discover Client.ensure_path Client.group
        Client.queue Client.read_lock Client.semaphore Client.states Client.write_lock Held.transaction MemberChange
        Mirror.snapshots MirrorSnapshot SessionLease SessionState BlockingClient.close Proxy.inject Server.freeze
        BlockingPartitioner.run
    """,
    3: """
        Client.reconfigure Client.register Counter.add Election.run Group.join History LiveSetting.update Mirror.changes
        QueueItem.requeue
    """,
    5: "Registration",
}
PARAGRAPHS_SHOWN: Final = {name: count for count, names in _NAMES_BY_PARAGRAPHS.items() for name in names.split()}
"""The docstrings that go on with rare cases, and how many of their paragraphs the page shows. An example is one."""

_DIFFERENT_FOR_THREADS: Final = (
    "BlockingClient.close",
    "BlockingClient.time_limit",
    "BlockingElection.run",
    "BlockingHeld.on_lost",
    "BlockingIterator.close",
    "BlockingIterator.on_each",
    "BlockingIterator.receive",
    "BlockingPartitioner.run",
)
"""The methods that the async classes lack, or that behave differently there."""


def reference() -> str:
    """Return the reference: functions, classes, their blocking wrappers, errors and constants."""
    public = {name: getattr(zkstore.client, name) for name in sorted(zkstore.client.__all__)}
    aliases = {name: each for name, each in public.items() if inspect.isclass(each) and each.__name__ != name}
    classes = [each for name, each in public.items() if inspect.isclass(each) and name not in aliases]
    errors = [each for each in classes if issubclass(each, Exception)]
    blocking = [each for each in classes if each.__name__.startswith("Blocking")]
    others = [each for each in classes if each not in errors + blocking]
    others.sort(key=lambda each: each is not zkstore.client.Client)
    parts = [f"Signatures omit the types of these frequent arguments: {_listed(list(_RECURRING))}."]
    for name, value in public.items():
        if inspect.isfunction(value):
            parts += [f"## {name}", _signature(name, value), *_shown(name, value.__doc__)]
    first_classes: dict[tuple[str, ...], str] = {}
    for each in others:
        parts += _class(each, others, first_classes)
    parts += [f"## {name}\n\nAn alias of `{each.__name__}`." for name, each in aliases.items()]
    parts += [*_blocking(blocking), "## Errors"]
    for each in errors:
        bases = _listed([base.__name__ for base in each.__bases__])
        parts += [f"### {each.__name__}", " ".join([*_shown(each.__name__, each.__doc__), f"Base: {bases}."])]
    constants = [f"{name} = {value!r}" for name, value in public.items() if not callable(value)]
    return "\n\n".join([*parts, "## Constants", _code("\n".join(constants))])


def testing_reference() -> str:
    """Return the reference of the classes behind the pytest fixtures."""
    classes: list[type] = [Server, Ensemble, Chroot, Injection, Proxy, Request, Fault]
    classes += [ServerFailedError, FaultNotFiredError]
    first_classes: dict[tuple[str, ...], str] = {}
    return "\n\n".join(part for each in classes for part in _class(each, classes, first_classes))


def _class(kind: type, public: list[type], first_classes: dict[tuple[str, ...], str]) -> Iterator[str]:
    """Describe a class. `first_classes` has each member that is described so far, so that none is described twice."""
    yield f"## {kind.__name__}"
    yield from _shown(kind.__name__, kind.__doc__)
    if (base := next((each for each in kind.__mro__[1:] if each in public), None)) is not None:
        yield f"It has all methods and attributes of `{base.__name__}`."
    if issubclass(kind, Enum):
        yield f"Values: {_listed(list(kind.__members__))}."
    elif fields := list(getattr(kind, "_fields", None) or getattr(kind, "__dataclass_fields__", ())):
        yield f"Fields: {_listed(fields)}."
    members = _members(kind, base)
    if issubclass(kind, Mapping):
        yield "You can read it as a dict."
        members = {name: member for name, member in members.items() if not hasattr(Mapping, name)}
    descriptions = {name: _member(kind, name, members[name]) for name in sorted(members)}
    names_by_class: defaultdict[str, list[str]] = defaultdict(list)
    for name, description in descriptions.items():
        if description:
            names_by_class[first_classes.setdefault((name, *description), kind.__name__)].append(name)
    own_names = names_by_class.pop(kind.__name__, [])
    for other, names in names_by_class.items():
        yield f"These work as in `{other}`: {_listed(names)}."
    items = {name: item for name in own_names if (item := _list_item(kind, name, descriptions[name]))}
    if items:
        yield "\n".join(items.values())
    for name in own_names:
        if name not in items:
            yield from (f"### {kind.__name__}.{name}", *descriptions[name])


def _list_item(kind: type, name: str, description: list[str]) -> str | None:
    """Return one line for a member that needs no more. Each member of `Client` has a heading, for links."""
    *before, summary = description
    if kind is zkstore.client.Client:
        return None
    if not before:
        return f"- `{kind.__name__}.{name}`: {summary}"
    if signature := re.fullmatch(r"```py\n(async )?def (.*)\n```", "".join(before)):
        return f"- `{signature[1] or ''}{kind.__name__}.{signature[2].removesuffix(' -> None')}`: {summary}"
    return None


def _blocking(classes: list[type]) -> Iterator[str]:
    """Describe the classes for threads by how they differ from the async classes."""
    yield "## Classes for threads"
    yield (
        "Each class has the methods and attributes of the class whose name lacks `Blocking`, but needs no `await`."
        " Instead of `with`, you can call `open()` and `close()` on "
        + _listed([each.__name__ for each in classes if hasattr(each, "open")])
        + "."
    )
    rows = ["| class | what differs |", "| --- | --- |"]
    alike: list[str] = []
    for each in classes:
        text = " ".join(part for part in _paragraphs(each.__doc__) if not part.startswith("```"))
        text = _TWIN_SUMMARY.sub("", " ".join(text.split()))
        methods = [path.partition(".")[2] for path in _DIFFERENT_FOR_THREADS if path.startswith(f"{each.__name__}.")]
        if methods:
            text += f" See {_listed(methods)} below."
        (rows if text else alike).append(f"| `{each.__name__}` | {text.strip() or 'nothing'} |")
    yield "\n".join(rows + alike)
    for path in _DIFFERENT_FOR_THREADS:
        class_name, name = path.split(".")
        kind = getattr(zkstore.client, class_name)
        yield from (f"### {path}", *_member(kind, name, getattr(kind, name)))


def _member(kind: type, name: str, member: object) -> list[str]:
    """Return the paragraphs about a property or a method, and none for any other member."""
    doc = inspect.getdoc(getattr(kind, name)) or ""
    paragraphs = _shown(f"{kind.__name__}.{name}", doc)
    if isinstance(member, property):
        return paragraphs
    if not inspect.isfunction(member) or doc.startswith(_INTERNAL):
        return []
    if _has_example_elsewhere(kind, name, member):
        paragraphs = [each for each in paragraphs if not each.startswith("```")]
    return [_signature(name, member), *paragraphs]


def _has_example_elsewhere(kind: type, name: str, method: Any) -> bool:
    """Return whether the example of the method's class calls it. For `Client`, look at the class that it creates."""
    if kind is zkstore.client.Client:
        returned = inspect.signature(method, annotation_format=Format.STRING).return_annotation.partition("[")[0]
        if inspect.iscoroutinefunction(method) or returned not in zkstore.client.__all__:
            return False
        kind = getattr(zkstore.client, returned)
    return any(each.startswith("```") and f".{name}(" in each for each in _shown(kind.__name__, kind.__doc__))


def _shown(name: str, doc: str | None) -> list[str]:
    return list(_paragraphs(doc))[: PARAGRAPHS_SHOWN.get(name)]


def _members(kind: type, base: type | None) -> dict[str, Any]:
    """Return the public members that zkstore defines for `kind`, except those inherited from the public `base`."""
    inherited = () if base is None else base.__mro__
    owners = [
        each for each in reversed(kind.__mro__) if each.__module__.startswith("zkstore") and each not in inherited
    ]
    members = {name: member for owner in owners for name, member in vars(owner).items() if not name.startswith("_")}
    return {name: each.__func__ if isinstance(each, staticmethod) else each for name, each in members.items()}


class _AsWritten(str):
    """An annotation or a default value that a signature shows without quotes."""

    def __repr__(self) -> str:
        return str(self)


def _as_written(value: object) -> object:
    if value is inspect.Parameter.empty:
        return value
    return _AsWritten(value if isinstance(value, str) else repr(value))


def _default(value: object) -> object:
    if isinstance(value, Enum):
        return _AsWritten(f"{type(value).__name__}.{value.name}")
    return _AsWritten(value.__name__) if inspect.isfunction(value) else value


def _signature(name: str, function: Any) -> str:
    signature = inspect.signature(function, annotation_format=Format.STRING)
    parameters = [
        each.replace(annotation=_as_written(each.annotation), default=_default(each.default))
        for each in signature.parameters.values()
        if each.name != "self"
    ]
    parameters = [each.replace(annotation=each.empty) if str(each) in _RECURRING else each for each in parameters]
    begin = f"{'async ' if inspect.iscoroutinefunction(function) else ''}def {name}"
    end = f" -> {_as_written(signature.return_annotation)}"
    line = f"{begin}{inspect.Signature(parameters)}{end}"
    if len(line) <= _WIDTH_MAX:
        return _code(line)
    lines = [str(each) for each in parameters]
    kinds = [each.kind for each in parameters]
    if inspect.Parameter.KEYWORD_ONLY in kinds and inspect.Parameter.VAR_POSITIONAL not in kinds:
        lines.insert(kinds.index(inspect.Parameter.KEYWORD_ONLY), "*")
    return _code("".join([f"{begin}(\n", *(f"    {each},\n" for each in lines), f"){end}"]))


def _paragraphs(doc: str | None) -> Iterator[str]:
    """Convert a docstring's text, examples and attribute lists to Markdown paragraphs."""
    example: list[str] = []
    for paragraph in re.split(r"\n\s*\n", inspect.cleandoc(doc or "")):
        heading, _, below = paragraph.partition("\n")
        paragraph = below if heading == "Example:" else paragraph
        if _is_example(paragraph):
            example.append(paragraph)
            continue
        if example:
            yield _code("\n\n".join(example))
            example = []
        if heading == "Attributes:":
            yield re.sub(r"(?m)^(\w+(?:, \w+)*):", r"- `\1`:", _escaped(textwrap.dedent(below)))
        elif paragraph:
            yield _escaped(paragraph)
    if example:
        yield _code("\n\n".join(example))


def _is_example(paragraph: str) -> bool:
    """Return whether a paragraph is code. The formatter dedents an example that no text follows, so try parsing too."""
    if paragraph.startswith(" "):
        return True
    try:
        return bool(ast.parse(paragraph).body)
    except SyntaxError:
        return False


def _escaped(text: str) -> str:
    return _MARKUP.sub(lambda found: f"\\{found[1]}" if found[1] else found[0], text)


def _code(text: str) -> str:
    return f"```py\n{textwrap.dedent(text)}\n```"


def _listed(names: list[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)
