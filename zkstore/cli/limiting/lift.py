"""`zkstore lift`: undoes `zkstore limit` and `zkstore refuse` for one target, such as an address."""

from zkstore.cli.limiting import common


def main(arguments: list[str]) -> int:
    parser = common.new_parser(
        "lift",
        "Remove a rate limit or a refusal, on all servers.",
        "Delayed requests continue immediately.\n",
        "/app/hot",
        "10.0.0.7 --only refuse",
    )
    parser.add_argument("target", metavar="TARGET", help="as `zkstore limits` lists it")
    parser.add_argument("--only", choices=("limit", "refuse"), help="which to remove, if both apply")
    options = parser.parse(arguments)
    return common.change(parser, options, "lift", {"target": options.target, "action": options.only}, _describe)


def _describe(fields: common.Fields) -> str:
    nouns = {"limit": "limit", "refuse": "refusal"}
    lines = [f"lifted the {nouns[each['action']]} of {each['kind']} {each['target']}" for each in fields["lifted"]]
    return "\n".join([*lines, *common.still_in_force(fields)])
