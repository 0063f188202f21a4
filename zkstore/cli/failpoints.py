"""`zkstore failpoints`: lists the places where a test can make a server crash, wait or fail."""

import json

from zkstore.cli.common.parsing import Parser
from zkstore.common.failpoints import FAILPOINTS, VARIABLE

_EPILOG = f"""\
To make a server fail on purpose, set the variable {VARIABLE} before it starts. The value is a list of
NAME=ACTION items, separated by semicolons. The actions are crash, delay(MS) and fail(ERROR), with a listed error.
An action happens every time. Add @5 for the fifth time only, @5-9 for the fifth to ninth, or @5+ from the fifth on.

example:
  zkstore failpoints
  {VARIABLE}="log.journal.before_sync=delay(300)@10+" zkstore serve --data-dir /tmp/slow-disk
  {VARIABLE}="checkpoint.finish.before_commit=crash" zkstore serve --data-dir /tmp/crashing
"""


def main(arguments: list[str]) -> int:
    options = _parser().parse(arguments)
    matching = [one for one in FAILPOINTS.values() if options.word in one.name]
    if options.json:
        print(json.dumps([one._asdict() for one in matching], indent=2))
        return 0 if matching else 1
    if not matching:
        print(f"no failpoint has {options.word!r} in its name")
        return 1
    width = max(len(one.name) for one in matching)
    for one in matching:
        errors = f" [{', '.join(one.errors)}]" if one.errors else ""
        print(f"{one.name:<{width}}  {one.text}{errors}")
    return 0


def _parser() -> Parser:
    parser = Parser(
        "failpoints",
        "List the places where a test can make a server crash, wait or fail, and the errors for each.",
        epilog=_EPILOG,
    )
    parser.add_argument(
        "word", nargs="?", default="", metavar="WORD", help="list only the failpoints whose names contain this text"
    )
    parser.add_json()
    return parser
