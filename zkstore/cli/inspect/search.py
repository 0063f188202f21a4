"""`inspect find` and `inspect grep`: search for znodes by path or by data."""

from collections.abc import Iterator
from itertools import chain, islice

from zkstore.cli.common.parsing import Parser
from zkstore.cli.common.screen import data_value, path_text, preview
from zkstore.cli.inspect.arguments import cursor_at, cursor_of, path_of, read_progress, record_of, view_of
from zkstore.cli.inspect.context import Context
from zkstore.errors import StorageError
from zkstore.model import record as records_
from zkstore.offline.inspection import searching
from zkstore.offline.inspection.searching import Matches, Write
from zkstore.offline.inspection.source import NO_LOG, Source


def add_arguments(parser: Parser, name: str) -> None:
    if name == "find":
        parser.add_argument(
            "pattern",
            metavar="PATTERN",
            help="a pattern with * ? [...] as in a shell. With a slash it matches the whole path, else the name."
            " Plain text matches anywhere in the path",
        )
        parser.add_flag("--regex", text="the pattern is a regular expression")
    else:
        parser.add_argument("pattern", metavar="PATTERN", help="a regular expression, matched within the data")
        parser.add_flag("-F", "--fixed", text="the pattern is plain text")
    parser.add_argument("znode", nargs="?", default="/", metavar="ZNODE", help="the subtree to search (default: /)")
    parser.add_flag("-i", "--ignore-case", text="ignore upper and lower case")
    parser.add_flag("--history", text="search earlier values and deleted znodes too, and print the zxid of each match")
    parser.add_flag("-c", "--count", text="print only the number of matches")


def run(context: Context) -> int:
    """Print one line per match. Return 1 if there is no match."""
    options = context.options
    if context.command == "find":
        matches = searching.path_matcher(options.pattern, is_regex=options.regex, ignores_case=options.ignore_case)
    else:
        matches = searching.data_matcher(options.pattern, is_fixed=options.fixed, ignores_case=options.ignore_case)
    if options.history:
        return _search_history(context, matches)
    code = _search_tree(context, matches)
    is_for_a_program = options.count or context.screen.is_json
    if context.command == "grep" and not is_for_a_program and _may_have_history(context):
        context.screen.note(
            "zkstore inspect: earlier values and deleted znodes were not searched; --history searches them too"
        )
    return code


def _may_have_history(context: Context) -> bool:
    info = context.source.info
    return context.is_of_server or info.has_segments or len(info.reach) > 1 or bool(info.pasts)


def _print_count(context: Context, matches: Iterator[object]) -> int:
    count = sum(1 for _ in matches)
    if context.screen.is_json:
        context.screen.value({"count": count})
    else:
        context.screen.line(str(count))
    return 0 if count else 1


def _search_history(context: Context, matches: Matches) -> int:
    """Print a page of the matches among the history's writes, and return the exit status.

    The cursor is not a zxid, but the number of matches on the earlier pages, because one txn may have many.
    """
    source, options, screen = context.source, context.options, context.screen
    if not (options.after or "0").isdecimal():
        raise StorageError(f"--after {options.after!r} is no cursor of a search with --history")
    up_to_zxid = source.resolve_or_newest(options.at)
    below = path_of(options.znode)
    writes = searching.writes(source, below, up_to_zxid, screen.progress("txns", None))
    first = next(writes, None)
    if first is None:  # Otherwise a mistyped path would look like a subtree without the secret.
        raise StorageError(f"the history has no znode {path_text(below)}")
    writes = chain([first], writes)
    if context.command == "find":
        found = _first_of_each_path(write for write in writes if matches(write.path))
    else:
        found = (write for write in writes if write.data is not None and matches(write.data))
    if missing := _missing_history(source):
        screen.note(f"zkstore inspect: {missing}{source.archive_hint}")
    if options.count:
        return _print_count(context, found)

    count = 0
    for _, (zxid, path, data) in context.page(islice(enumerate(found, 1), int(options.after or 0), None), str):
        count += 1
        if screen.is_json:
            screen.value({"zxid": f"{zxid:#x}", "path": path_text(path), **data_value(data)})
        else:
            screen.line(f"{zxid:#x}  {_line(context, path, data)}")
    return 0 if count else 1


def _first_of_each_path(writes: Iterator[Write]) -> Iterator[Write]:
    seen: set[bytes] = set()
    for write in writes:
        if write.path not in seen:
            seen.add(write.path)
            yield write


def _missing_history(source: Source) -> str:
    """Say what part of the history the source lacks, or return "" if it has all."""
    if not source.info.has_segments:
        return f"{NO_LOG}. Only the stored trees are searched"
    if source.info.start.zxid or source.info.pasts:
        return f"the log begins after zxid {source.info.start.zxid:#x}; before that, only the stored trees are searched"
    return ""


def _line(context: Context, path: bytes, data: bytes | None) -> str:
    if context.command == "find":
        return path_text(path)
    return f"{context.screen.colour(path_text(path), 'blue')}: {preview(data, 80)}"


def _search_tree(context: Context, matches: Matches) -> int:
    options, screen = context.options, context.screen
    below = path_of(options.znode)
    view = view_of(context.source, options)
    record_of(view, below)  # Raises if the znode does not exist.
    search = searching.find if context.command == "find" else searching.grep
    znodes = search(view, below, cursor_of(options), matches, read_progress(view, screen, below))
    if options.count:
        return _print_count(context, znodes)

    count = 0
    for path, record in context.page(znodes, cursor_at):
        count += 1
        data = records_.data_of(record)
        if screen.is_json:
            screen.value({"path": path_text(path), **data_value(data)})
        else:
            screen.line(_line(context, path, data))
    return 0 if count else 1
