"""The shell's `locks` and `services` commands.

They search a subtree for the patterns of znodes that `client.recipes.detection` recognises as locks or services.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from math import isfinite
from typing import Final

from zkstore.cli.common.terminal import counted
from zkstore.cli.shell import formatting
from zkstore.cli.shell.formatting import CommandResult
from zkstore.cli.shell.help_pages import SEARCHED_MAX, SHOWN_MAX
from zkstore.cli.shell.shell import Shell
from zkstore.cli.shell.syntax import CommandLine, UsageError, check_path
from zkstore.cli.shell.znodes import LISTS_AT_ONCE, children_of_each
from zkstore.client import internals
from zkstore.client.operations import Operations
from zkstore.client.recipes import detection
from zkstore.client.recipes.detection import DetectedRecipe, Participant, VisibleZnodes
from zkstore.client.transaction import in_batches
from zkstore.errors import NoAuthError
from zkstore.model.escaping import escape_line
from zkstore.model.integers import hex_text
from zkstore.model.stat import Stat
from zkstore.model.text_paths import child_of

_PADDED_MAX: Final = 40  # A longer cell does not widen its column.
_DEPTH_MAX: Final = 100  # how deeply a service's metadata may be nested in the JSON output


class _ZnodeCache:
    """A caching `VisibleZnodes`. It records cache misses, so that `fetch` can load them in batches.

    Attributes:
        listings: the sorted names of each znode's children, or None if the znode is gone or may not be listed.
        closed: the znodes whose ACLs do not let this client list them.
    """

    def __init__(self, client: Operations) -> None:
        self._client = client
        self.listings: dict[str, list[str] | None] = {}
        self.closed: list[str] = []
        self._znodes: dict[str, tuple[bytes | None, Stat] | None] = {}
        self._requested: set[str] = set()
        self._to_list: set[str] = set()
        self._to_read: set[str] = set()
        self.misses = 0

    def names(self, path: str) -> Sequence[str] | None:
        if path not in self.listings and self._may_exist(path):
            self._to_list.add(path)
            self.misses += 1
        return self.listings.get(path)

    def _may_exist(self, path: str) -> bool:
        """Return False if the parent's listing has been fetched, and lacks this znode."""
        parent, _, name = path.rpartition("/")
        parent = parent or "/"
        if parent not in self.listings:
            return True
        siblings = self.listings[parent] or []
        at = bisect_left(siblings, name)
        return at < len(siblings) and siblings[at] == name

    def read(self, paths: Sequence[str]) -> dict[str, tuple[bytes | None, Stat] | None]:
        lacking = set(paths) - self._requested
        self._to_read |= lacking
        self.misses += len(lacking)
        return {path: self._znodes[path] for path in paths if path in self._znodes}

    async def list(self, paths: Sequence[str]) -> None:
        found = await children_of_each(self._client, [*paths], closed=self.closed)
        self.listings.update((path, sorted(found[path]) if path in found else None) for path in paths)

    async def fetch(self) -> None:
        await self.list(sorted(self._to_list))
        for some in in_batches(sorted(self._to_read), lambda path: len(path.encode()), LISTS_AT_ONCE):
            for path, znode in (await internals.get_each(self._client, some)).items():
                if isinstance(znode, NoAuthError):
                    self._znodes[path] = None
                else:
                    data, stat = znode
                    # The extra byte shows that the data is longer than the limit.
                    head = None if data is None else data[: detection.DATA_BYTES_MAX + 1]
                    self._znodes[path] = head, stat
        self._requested |= self._to_read
        self._to_list = set()
        self._to_read = set()


async def _walk(source: _ZnodeCache, top: str, limit: int) -> bool:
    """List the znodes below `top` breadth first. Return whether the search stopped at `limit`."""
    level = [top]
    left = limit - 1
    while level:
        below: list[str] = []
        for parent in level:
            names = source.listings[parent] or []
            # The znodes of a lock's holders and waiters are not searched.
            contenders = {place.znode for place in detection.parse_contenders(names, of_any_client=True)}
            below += (child_of(parent, name) for name in names if name not in contenders)
        await source.list(below[:left])
        if len(below) > left:
            return True
        level = below
        left -= len(below)
    return False


async def _recognise(
    source: _ZnodeCache, recognise: Callable[[str, VisibleZnodes], DetectedRecipe | None]
) -> list[DetectedRecipe]:
    """Run `recognise` on each znode that has children. After a cache miss, fetch the missing znodes and try again."""
    uses: dict[str, DetectedRecipe] = {}
    paths = [path for path, names in source.listings.items() if names]
    while paths:
        again = []
        for path in paths:
            misses = source.misses
            use = recognise(path, source)
            if source.misses > misses:
                again.append(path)
            elif use is not None:
                uses[use.path] = use
        await source.fetch()
        paths = again
    return [uses[path] for path in sorted(uses)]


async def search(shell: Shell, line: CommandLine, what: str) -> CommandResult:
    """Find the `locks` or the `services` at and below a path."""
    top = check_path(line.word(0, "/"))
    limit = line.number("--limit", SEARCHED_MAX)
    if limit < 1:
        raise UsageError("--limit takes a number greater than zero")

    source = _ZnodeCache(shell.client)
    source.listings[top] = sorted(await shell.client.children(top))
    is_cut = await _walk(source, top, limit)  # whether the limit has ended the search early
    closed = list(source.closed)
    uses = await _recognise(source, detection.detect_lock if what == "locks" else detection.detect_service)

    notices = [] if uses else [f"No {what} are in use at or below {escape_line(top)}."]
    if is_cut:
        notices.append(f"The search stopped after {counted(limit, 'znode')}. Give a deeper path or a higher --limit.")
    if closed:
        notices.append(
            f"The search skipped {counted(len(closed), 'znode')} that you may not read,"
            f" such as {escape_line(closed[0])}."
        )

    rows = None if "--all" in line.flags else SHOWN_MAX
    blocks = ("\n".join(_lines(use, rows)) for use in uses)
    value = {what: [_use_value(use) for use in uses], "is_cut": is_cut, "closed": closed}
    return CommandResult("\n\n".join(blocks) or None, value, " ".join(notices))


def _lines(use: DetectedRecipe, rows: int | None) -> Iterator[str]:
    """Yield the table for one lock or service.

    Names are escaped even if the output goes to a pipe, because a line break in a name could forge a row.
    """
    yield escape_line(f"{use.path}: {use.recipe} ({use.style}); {use.summary}")
    is_service = use.participants[0].instance is not None
    if is_service:
        head = ["STATE", "ADDRESS", "SESSION", "SINCE", "DETAILS"]
    else:
        head = ["STATE", "NAME", "SESSION", "SINCE", "FENCE"]
    table = [head, *([escape_line(cell) for cell in _cells(each)] for each in use.participants[:rows])]
    widths = [min(_PADDED_MAX, max(map(len, column))) for column in zip(*table, strict=True)]
    for row in table:
        yield "".join(f"  {cell:<{width}}" for cell, width in zip(row, widths, strict=True)).rstrip()
    if more := len(use.participants) - (len(table) - 1):
        yield f"  and {more:,} more; --all shows them"


def _cells(each: Participant) -> list[str]:
    state = f"{each.state} ({each.mode})" if each.mode else each.state
    stat = each.stat
    if stat is None:
        return [state, "(no permission)", "-", "-", "-"]
    session = hex_text(stat.ephemeral_owner) if stat.ephemeral_owner else "none"
    last = str(stat.czxid) if each.instance is None else each.details
    return [state, each.name or "-", session, formatting.local_time(stat.ctime_ms), last]


def _use_value(use: DetectedRecipe) -> dict[str, object]:
    value: dict[str, object] = {"path": use.path, "recipe": use.recipe, "style": use.style}
    members = [_participant_value(each) for each in use.participants]
    if use.participants[0].instance is not None:
        return value | {"instances": members}
    return value | {"leases": use.leases or None, "contenders": members}


def _participant_value(each: Participant) -> dict[str, object]:
    stat = each.stat
    instance = each.instance
    value: dict[str, object] = {
        "path": each.path,
        "state": each.state,
        "session_id": hex_text(stat.ephemeral_owner) if stat and stat.ephemeral_owner else None,
        "since_ms": stat.ctime_ms if stat else None,
    }
    if instance is None:
        fence = stat.czxid if stat else None
        return value | {"name": each.name if stat else None, "mode": each.mode or None, "fence": fence}
    return value | {
        "host": instance.host,
        "port": instance.port,
        "endpoints": {name: endpoint._asdict() for name, endpoint in instance.endpoints.items()},
        "shard": instance.shard,
        "metadata": _fit_for_json(instance.metadata, _DEPTH_MAX),
    }


def _fit_for_json(value: object, depth: int) -> object:
    """Replace NaN, infinities and too deeply nested values with None. Python parses them, but they cannot be output."""
    if isinstance(value, dict):
        return {key: _fit_for_json(each, depth - 1) for key, each in value.items()} if depth else None
    if isinstance(value, list):
        return [_fit_for_json(each, depth - 1) for each in value] if depth else None
    return None if isinstance(value, float) and not isfinite(value) else value
