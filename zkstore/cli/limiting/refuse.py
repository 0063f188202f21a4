"""`zkstore refuse`: closes the connections of an address or a network, and refuses new ones."""

from __future__ import annotations

from typing import Final

from zkstore.cli.limiting import common

_NOTES: Final = """\
The clients' sessions expire after their timeout. The links between servers and the HTTP port stay open, so
`zkstore lift` works even from a refused address.
"""


def main(arguments: list[str]) -> int:
    parser = common.new_parser(
        "refuse",
        "Close the connections of an address or a network on all servers, and refuse new ones.",
        _NOTES,
        "10.0.0.7",
        "10.0.0.0/24 --for 10m",
    )
    parser.add_argument("target", metavar="ADDRESS", help="an IP address, or ADDRESS/BITS")
    common.add_duration(parser, "1h")
    options = parser.parse(arguments)
    body = {"target": options.target, "duration_s": options.duration_s}
    return common.change(parser, options, "refuse", body, _describe)


def _describe(fields: common.Fields) -> str:
    return f"refused {fields['limit']['target']} on all servers, {common.until_text(fields['limit'])}"
