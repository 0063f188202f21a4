"""`zkstore reset`: sets a stopped member's data aside, so that it gets everything from its ensemble."""

from pathlib import Path
from typing import Final

from zkstore.cli.common import terminal
from zkstore.cli.common.parsing import Parser
from zkstore.errors import ZkStoreError
from zkstore.offline.resetting import set_aside

_EPILOG: Final = """\
Nothing is deleted. The data moves to DIR/former-TIME, which `zkstore inspect`, `diff` and `restore` read, and myid
stays. A log on another volume moves to former-TIME there. If the command is interrupted, run it again.
Reset one member at a time, while the others serve. `zkstore manual recovery` covers the other cases.
A standalone server has nobody to get the tree from, so it starts empty.

example:
  zkstore reset /var/lib/zkstore
"""


def main(arguments: list[str]) -> int:
    """Run the command. The exit code is 1 if the data was not set aside."""
    description = "Set a stopped member's data aside. At its next start, it gets the tree from the other servers."
    parser = Parser("reset", description, epilog=_EPILOG)
    parser.add_argument("directory", type=Path, metavar="DIR", help="the member's data directory")
    parser.add_log_directory("the member's dataLogDir, if it has one")
    options = parser.parse(arguments)
    try:
        lines = set_aside(options.directory, options.log_directory)
    except (ZkStoreError, OSError) as error:
        terminal.print_error(f"zkstore reset: {error}")
        return 1
    print(*lines, sep="\n")
    return 0
