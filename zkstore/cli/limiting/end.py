"""`zkstore end`: ends a session, wherever its client is."""

from __future__ import annotations

from typing import Final

from zkstore.cli.common import terminal
from zkstore.cli.limiting import common

_NOTES: Final = """\
Its ephemeral znodes are deleted, so it loses its locks, and its client hears that the session has expired. Most clients
then open a new one. To keep a client away, use `zkstore refuse`.
"""


def main(arguments: list[str]) -> int:
    parser = common.new_parser("end", "End a client's session, on whichever server it is.", _NOTES, "0x100003a2b4c0007")
    parser.add_argument("session", metavar="SESSION", help="its id, as `zkstore top` or `cons` prints it")
    options = parser.parse(arguments)
    return common.change(parser, options, "end_session", {"session": options.session}, _describe)


def _describe(fields: common.Fields) -> str:
    return f"ended session {fields['session']}, which had {terminal.counted(fields['ephemerals'], 'ephemeral znode')}"
