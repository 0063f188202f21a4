"""`inspect find` and `inspect grep`: search for znodes by path or by data."""

from zkstore.cli.common.parsing import Parser
from zkstore.cli.common.screen import data_value, path_text, preview
from zkstore.cli.inspect.arguments import cursor_of, path_of, read_progress, record_of, view_of
from zkstore.cli.inspect.context import Context
from zkstore.model import record as records_
from zkstore.offline.inspection import searching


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
    parser.add_flag("-c", "--count", text="print only the number of matches")


def run(context: Context) -> int:
    """Print one line per matching znode. Return 1 if there is no match."""
    options, screen = context.options, context.screen
    below = path_of(options.znode)
    view = view_of(context.source, options)
    record_of(view, below)  # Raises if the znode does not exist.
    progress = read_progress(view, screen, below)
    if context.command == "find":
        matches = searching.path_matcher(options.pattern, is_regex=options.regex, ignores_case=options.ignore_case)
        znodes = searching.find(view, below, cursor_of(options), matches, progress)
    else:
        matches = searching.data_matcher(options.pattern, is_fixed=options.fixed, ignores_case=options.ignore_case)
        znodes = searching.grep(view, below, cursor_of(options), matches, progress)
    if options.count:
        count = sum(1 for _ in znodes)
        if screen.is_json:
            screen.value({"count": count})
        else:
            screen.line(str(count))
        return 0 if count else 1

    limit = screen.limit(options.limit)
    count = 0
    last = b""
    for path, record in znodes:
        if count == limit:
            context.print_next_page_hint(last.decode("utf-8", "surrogateescape"))
            return 0
        count += 1
        last = path
        data = records_.data_of(record)
        if screen.is_json:
            screen.value({"path": path_text(path), **data_value(data)})
        elif context.command == "find":
            screen.line(path_text(path))
        else:
            screen.line(f"{screen.colour(path_text(path), 'blue')}: {preview(data, 80)}")
    return 0 if count else 1
