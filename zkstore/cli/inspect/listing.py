"""`inspect ls` and `inspect tree`: print a znode's children or its whole subtree, streaming the output."""

from collections.abc import Iterator

from zkstore.cli.common.parsing import Parser, non_negative
from zkstore.cli.common.screen import Screen, data_value, path_text, preview, table, time_text
from zkstore.cli.common.terminal import counted
from zkstore.cli.inspect.arguments import PATH_HELP, cursor_at, cursor_of, path_of, record_of, traced_view_of
from zkstore.cli.inspect.context import Context
from zkstore.model import record as records_
from zkstore.model.paths import ROOT, join
from zkstore.offline.inspection.traced_view import TracedView
from zkstore.offline.inspection.view import View

_ROWS_PER_BATCH: int = 500


def add_arguments(parser: Parser, name: str) -> None:
    """Declare the arguments of `ls` or of `tree`."""
    parser.add_argument("znode", nargs="?", default="/", metavar="ZNODE", help=PATH_HELP)
    if name == "tree":
        parser.add_argument("--depth", type=non_negative, metavar="N", help="how many levels to show (default: all)")
        parser.add_flag("--data", text="show the beginning of each znode's data")
        return
    parser.add_flag("-l", "--long", text="show sizes, times and the beginning of the data")


def run(context: Context) -> int:
    """Print one line per znode."""
    if context.command == "tree":
        return _tree(context)
    return _ls(context)


def _ls(context: Context) -> int:
    options, screen = context.options, context.screen
    path = path_of(options.znode)
    view = traced_view_of(context.source, options)
    listed = view.children(path, cursor_of(options))  # Begin with these, so that one trace finds the znode too.
    record_of(view, path)  # Raises if the znode does not exist.
    limit = screen.limit(options.limit)
    count = 0
    rows: list[tuple[str, ...]] = []
    last = b""
    for child, record in listed:
        if count == limit:
            _print(rows, screen, is_long=options.long)
            context.print_next_page_hint(cursor_at(last))
            return 0
        count += 1
        last = child
        stat = records_.stat_of(record)
        if screen.is_json:
            screen.value({"name": path_text(child), "path": path_text(join(path, child)), **stat._asdict()})
            continue
        text = screen.colour(path_text(child), *_style(stat.num_children, stat.ephemeral_owner))
        if options.long and stat.data_length:
            text += "  " + screen.colour(preview(records_.data_of(record), 40), "dim")
        children = str(stat.num_children) if stat.num_children else "-"
        modified = time_text(stat.mtime_ms)[: len("2026-03-01 14:00:00")]
        rows.append((modified, children, str(stat.data_length), text))
        if len(rows) == _ROWS_PER_BATCH:
            _print(rows, screen, is_long=options.long)
            rows = []
    _print(rows, screen, is_long=options.long)
    return 0


def _style(children: int, owner: int) -> tuple[str, ...]:
    if owner:
        return ("yellow",)
    return ("bold", "blue") if children else ()


def _print(rows: list[tuple[str, ...]], screen: Screen, *, is_long: bool) -> None:
    lines = table(rows, right=(1, 2)) if is_long else [name for *_, name in rows]
    for line in lines:
        screen.line(line)


# --- tree ---------------------------------------------------------------------------------------------


def _tree(context: Context) -> int:
    options, screen = context.options, context.screen
    path = path_of(options.znode)
    view = traced_view_of(context.source, options)
    if isinstance(view, TracedView):
        view.select((), (path,))  # One trace then serves the whole walk.
    after = None if options.after is None else path_of(options.after)
    branches = _branches(view, path, record_of(view, path), options.depth, after)
    for each_path, record, lines in context.page(branches, cursor_at):
        stat = records_.stat_of(record)
        if screen.is_json:
            screen.value({"path": path_text(each_path), **stat._asdict(), **data_value(records_.data_of(record))})
            continue
        name = path_text(each_path if each_path == path else each_path.rpartition(b"/")[2])
        text = screen.colour(lines, "dim") + screen.colour(name, *_style(stat.num_children, stat.ephemeral_owner))
        if options.data and stat.data_length:
            text += "  " + screen.colour(preview(records_.data_of(record), 50), "dim")
        if options.depth is not None and stat.num_children and _level(each_path, path) >= options.depth:
            text += screen.colour(f"  ({counted(stat.num_children, 'child', 'children')})", "dim")
        screen.line(text)
    return 0


def _level(descendant: bytes, path: bytes) -> int:
    if descendant == path:
        return 0
    path_level = 0 if path == ROOT else path.count(b"/")
    return descendant.count(b"/") - path_level


def _branches(
    view: View | TracedView, path: bytes, record: bytes, depth: int | None, after: bytes | None
) -> Iterator[tuple[bytes, bytes, str]]:
    """Yield (path, record, line-drawing prefix) for each znode, depth first, resuming after the path `after`."""
    # Start at the top, unless `after` is inside this subtree. The walk sets `after` to None when it passes that path.
    if after is None or not (after + b"/").startswith(join(path, b"")):
        yield path, record, ""
        after = None
    # A stack with one entry for each open level: the parent, its remaining children, and their indentation.
    levels: list[tuple[bytes, Iterator[tuple[bytes, bytes, bool]], str]] = []
    if depth is None or depth > 0:
        levels.append((path, _with_last(view, path, _name_after(path, after)), ""))
    while levels:
        parent, siblings, indent = levels[-1]
        sibling = next(siblings, None)
        if sibling is None:
            levels.pop()
            continue
        name, record, is_last = sibling
        child = join(parent, name)
        # The previous page has shown `after` and its ancestors, so descend into them without yielding them again.
        if after is None or (after != child and not after.startswith(child + b"/")):
            after = None
            yield child, record, indent + ("└── " if is_last else "├── ")
        if records_.stat_of(record).num_children and (depth is None or len(levels) < depth):
            inside = None if after is None or after == child else _name_after(child, after)
            levels.append((child, _with_last(view, child, inside), indent + ("    " if is_last else "│   ")))
            if after == child:
                after = None


def _name_after(path: bytes, after: bytes | None) -> bytes | None:
    """Return the name of the child of `path` that leads to `after`, so that earlier children can be skipped."""
    if after is None:
        return None
    name, _, _ = after[len(join(path, b"")) :].partition(b"/")
    return name or None


def _with_last(view: View | TracedView, path: bytes, first: bytes | None) -> Iterator[tuple[bytes, bytes, bool]]:
    """Yield (name, record, is_last) for each child, starting with `first`."""
    # Each child is held back until the next one shows that it is not the last. `view.children` starts after `first`, so
    # `first` itself is read separately.
    before: tuple[bytes, bytes] | None = None
    if first is not None and (record := view.get(join(path, first))) is not None:
        before = first, record
    for child in view.children(path, first):
        if before is not None:
            yield (*before, False)
        before = child
    if before is not None:
        yield (*before, True)
