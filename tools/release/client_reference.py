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
from zkstore.client.threads.wrappers import BlockingWrapper
from zkstore.common.failpoints import Injection
from zkstore.testing.chroot import Chroot
from zkstore.testing.proxy import FaultNotFiredError, Proxy
from zkstore.testing.requests import Fault, Request
from zkstore.testing.servers import Ensemble, Server, ServerFailedError

_WIDTH_MAX: Final = 100
_INTERNAL: Final = "Internal:"
"""A docstring with this prefix marks an internal method, which the reference omits."""
_MARKUP: Final = re.compile(r"`[^`]*`|\[[^]]+\]\([\w-]+\.md|([*<\[])")


def reference() -> str:
    """Return the reference: functions, classes, their blocking wrappers, errors and constants."""
    public = {name: getattr(zkstore.client, name) for name in sorted(zkstore.client.__all__)}
    aliases = {name: each for name, each in public.items() if inspect.isclass(each) and each.__name__ != name}
    classes = [each for name, each in public.items() if inspect.isclass(each) and name not in aliases]
    errors = [each for each in classes if issubclass(each, Exception)]
    others = [each for each in classes if each not in errors]
    others.sort(key=lambda each: (each.__name__.startswith("Blocking"), each is not zkstore.client.Client))
    parts = []
    for name, value in public.items():
        if inspect.isfunction(value):
            parts += [f"## {name}", _signature(name, value), *_paragraphs(value.__doc__)]
    first_classes: dict[tuple[str, ...], str] = {}
    for each in others:
        parts += _class(each, others, first_classes)
    parts += [f"## {name}\n\nAn alias of `{each.__name__}`." for name, each in aliases.items()]
    parts.append("## Errors")
    for each in errors:
        bases = " and ".join(f"`{base.__name__}`" for base in each.__bases__)
        parts += [f"### {each.__name__}", f"A kind of {bases}.", *_paragraphs(each.__doc__)]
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
    yield from _paragraphs(kind.__doc__)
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
    shared = [
        name
        for name in sorted(members)
        if issubclass(kind, BlockingWrapper) and _is_documented_elsewhere(members[name])
    ]
    if shared:
        yield f"These work as in `{kind.__name__.removeprefix('Blocking')}`, but need no `await`: {_listed(shared)}."
    descriptions = {name: _member(kind, name, members[name]) for name in sorted(members.keys() - shared)}
    names_by_class: defaultdict[str, list[str]] = defaultdict(list)
    for name, description in descriptions.items():
        if description:
            names_by_class[first_classes.setdefault((name, *description), kind.__name__)].append(name)
    own_names = names_by_class.pop(kind.__name__, [])
    for other, names in names_by_class.items():
        yield f"These work as in `{other}`: {_listed(names)}."
    for name in own_names:
        yield from (f"### {kind.__name__}.{name}", *descriptions[name])


def _member(kind: type, name: str, member: object) -> list[str]:
    """Return the paragraphs about a property or a method, and none for any other member."""
    doc = inspect.getdoc(getattr(kind, name)) or ""
    if isinstance(member, property):
        return list(_paragraphs(doc))
    if inspect.isfunction(member) and not doc.startswith(_INTERNAL):
        return [_signature(name, member), *_paragraphs(doc)]
    return []


def _members(kind: type, base: type | None) -> dict[str, Any]:
    """Return the public members that zkstore defines for `kind`, except those inherited from the public `base`."""
    inherited = () if base is None else base.__mro__
    owners = [
        each for each in reversed(kind.__mro__) if each.__module__.startswith("zkstore") and each not in inherited
    ]
    members = {name: member for owner in owners for name, member in vars(owner).items() if not name.startswith("_")}
    return {name: each.__func__ if isinstance(each, staticmethod) else each for name, each in members.items()}


def _is_documented_elsewhere(member: object) -> bool:
    """Return whether a blocking wrapper's member merely forwards to the async class, which documents it."""
    if inspect.isfunction(member):
        return "." in getattr(member, "__wrapped__", print).__qualname__
    return not isinstance(member, property)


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
