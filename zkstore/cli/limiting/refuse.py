"""`zkstore refuse`: closes the connections of an address or a network, and refuses new ones."""

import sys
from typing import Final

from zkstore.cli.limiting import common
from zkstore.model.client_limits import network_of

_WIDEST_USUAL_BITS: Final = 8
_NOTES: Final = """\
The clients' sessions expire after their timeout. The links between servers and the HTTP port stay open, so
`zkstore lift` works even from a refused address. An earlier refusal that lasts longer stays; to shorten it, lift it.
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
    parser.add_flag("--yes", text="do not ask at a terminal before refusing a huge network")
    options = parser.parse(arguments)
    if not options.yes and not _is_meant(options.target):
        parser.exit(1, f"{parser.prog}: nobody was refused\n")
    body = {"target": options.target, "duration_s": options.duration_s}
    return common.change(parser, options, "refuse", body, _describe)


def _is_meant(target: str) -> bool:
    """Ask for confirmation if the network is so wide that its prefix length may be a typo. Scripts are not asked."""
    network = network_of(target.removeprefix("ip:"))
    if network is None or network.prefixlen >= _WIDEST_USUAL_BITS or not (sys.stdin and sys.stdin.isatty()):
        return True
    whom = (
        f"all clients from {network[0]} to {network[-1]}" if network.prefixlen else f"ALL IPv{network.version} clients"
    )
    print(f"This refuses {whom}, and their sessions expire. Go on? [y/N] ", end="", file=sys.stderr, flush=True)
    return sys.stdin.readline().strip().lower() in ("y", "yes")


def _describe(fields: common.Fields) -> str:
    text = f"refused {fields['limit']['target']} on all servers, {common.until_text(fields['limit'])}"
    if fields.get("is_unchanged"):
        text += ": this earlier refusal lasts longer, so it stays. To shorten it, lift it first"
    return "\n".join([text, *common.still_in_force(fields)])
