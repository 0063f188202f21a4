"""`zkstore limit`: limits the rate of a session, an address, an identity or a subtree."""

from typing import Final

from zkstore.cli.common import server_options
from zkstore.cli.limiting import common

_NOTES: Final = """\
Requests above the rate wait, and the server keeps their sessions. Each part of a multi counts as a request.
Each server applies the rate to the sum of the target's clients on that server. It replaces the target's earlier rate.
A path is the server's own. If ZKSTORE_SERVER or the profile has a chroot, a path outside it needs --server.
"""


def main(arguments: list[str]) -> int:
    parser = common.new_parser(
        "limit",
        "Slow down a session, an address, an identity or a subtree, on all servers.",
        _NOTES,
        "0x100003a2b4c0007 100",
        "10.0.0.0/24 500 --for 10m",
        "digest:bob 50",
        "/app/hot 1000 --server zk1:2181 --auth-file super.auth",
    )
    parser.add_argument("target", metavar="TARGET", help="a session id, ADDRESS[/BITS], SCHEME:USER, or a path")
    parser.add_argument("rate", metavar="RATE", help="requests a second, on each server")
    common.add_duration(parser, "forever")
    options = parser.parse(arguments)
    server_options.require_inside_chroot(parser, options, options.target)
    body = {"target": options.target, "rate": _rate(options.rate), "duration_s": options.duration_s}
    return common.change(parser, options, "limit", body, _describe)


def _rate(text: str) -> float | str:
    try:
        rate = float(text.removesuffix("/s"))
    except ValueError:
        return text  # The server says what is wrong with it.
    return int(rate) if rate.is_integer() else rate


def _describe(fields: common.Fields) -> str:
    limit = fields["limit"]
    until = common.until_text(limit)
    lines = [f"limited {limit['kind']} {limit['target']} to {limit['rate']} requests a second on each server, {until}"]
    lines += [f"replaced, and will not come back: {common.limit_text(each)}" for each in fields.get("replaced", ())]
    lines += common.still_in_force(fields)
    if_typo = "if that is a typo, remove the limit with `zkstore lift --only limit`"
    if fields.get("is_missing"):
        lines.append(f"there is no znode {limit['target']} now; {if_typo}")
    if fields.get("is_unmatched"):
        lines.append(f"no client of the server that was asked matches {limit['target']} now; {if_typo}")
    return "\n".join(lines)
