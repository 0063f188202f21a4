"""`zkstore end`: ends a session, wherever its client is."""

from typing import Final

from zkstore.cli.common import terminal
from zkstore.cli.limiting import common

_NOTES: Final = """\
The session's ephemeral znodes are deleted, so the client loses its locks, and learns that the session has expired. Most
clients then open a new session. To keep a client away, use `zkstore refuse`.
"""


def main(arguments: list[str]) -> int:
    parser = common.new_parser(
        "end", "End a client's session, on whichever server it is connected to.", _NOTES, "0x100003a2b4c0007"
    )
    parser.add_argument("session", metavar="SESSION", help="the session's id, as `zkstore top` or `cons` prints it")
    options = parser.parse(arguments)
    return common.change(parser, options, "end_session", {"session": options.session}, _describe)


def _describe(fields: common.Fields) -> str:
    return f"ended session {fields['session']}, which had {terminal.counted(fields['ephemerals'], 'ephemeral znode')}"
