"""`zkstore status --members`: whether an ensemble has committed the members of a zoo.cfg.

Only a server that has a leader can tell, and the leader itself is preferred. The answer is yes if its members equal the
file's and no change is under way, and otherwise no. If no such server has reported, the answer is unknown.
"""

from collections.abc import Sequence
from dataclasses import replace
from enum import StrEnum
from pathlib import Path
from typing import NamedTuple

from zkstore.consensus import membership, wildcard_hosts
from zkstore.consensus.membership import Membership
from zkstore.control.status.survey import Survey
from zkstore.server.config import server_lines, sources
from zkstore.server.health.facts import Facts


class Committed(StrEnum):
    """Whether the ensemble has committed the wanted members. The values appear in the output."""

    YES = "yes"
    NO = "no"
    UNKNOWN = "unknown"


class Answer(NamedTuple):
    """The answer and its reason. `lines` are the committed server lines, if the caller may see them."""

    committed: Committed
    reason: str
    lines: Sequence[str] = ()


def read_members(zoo_cfg: Path) -> Membership | None:
    """Return the members that a file names, or None if it has no server lines. Raises ConfigError."""
    settings = sources.from_file(zoo_cfg)
    dynamic = server_lines.dynamic_config_setting(settings)
    lines = server_lines.from_file(dynamic) if dynamic else server_lines.from_source(settings, str(zoo_cfg))
    return None if lines is None else wildcard_hosts.on_one_machine(server_lines.read(lines))


def answer(surveys: Sequence[Survey], wanted: Membership | None) -> Answer:
    """Compare the committed members with the `wanted` ones."""
    reporting = [each for each in surveys if each.health is not None]
    if not reporting:
        findings = [str(finding) for each in surveys for finding in each.findings]
        return Answer(Committed.UNKNOWN, "; ".join(["no zkstore server has reported", *findings]))
    if len(reporting) > 1 and wanted is not None and len(wanted.members) > 1:
        # An observer of an Apache ensemble, or a standalone server for tests, may run beside the member.
        reporting = [each for each in reporting if _has_members(each)] or reporting
    if len(reporting) > 1:
        return Answer(Committed.UNKNOWN, "servers of several ensembles run on this machine; name one as HOST:PORT")

    (surveyed,) = reporting
    assert surveyed.health is not None
    if surveyed.contradictions:
        return Answer(Committed.UNKNOWN, surveyed.contradictions[0])
    led = [each for each in surveyed.health.facts.values() if each.has_leader]
    if not led:
        return Answer(Committed.UNKNOWN, "no server that has answered has a leader")
    # Trust the newest epoch. Within it, prefer the leader.
    witness = max(led, key=lambda each: (each.epoch, each.mode == "leader"))
    return _answer_of(witness, surveyed.reports[witness.server_id].get("member_lines", ()), wanted)


def _has_members(surveyed: Survey) -> bool:
    assert surveyed.health is not None
    return any(each.member_ids and each.mode != "standalone" for each in surveyed.health.facts.values())


def _answer_of(witness: Facts, lines: Sequence[str], wanted: Membership | None) -> Answer:
    """Compare `wanted` with the members that one server, the `witness`, reports.

    `lines` is empty if the caller may not see the server lines. Only their checksum, `members_crc`, is compared then.
    """
    if witness.mode == "standalone":
        is_meant = wanted is None or len(wanted.members) == 1
        return Answer(Committed.YES if is_meant else Committed.NO, "the server runs standalone")
    if not witness.members_crc:
        return Answer(Committed.UNKNOWN, "only members of a zkstore ensemble report their lines")
    if len(witness.votings) > 1:  # During a reconfiguration, `votings` has both the old and the new quorum rules.
        return Answer(Committed.NO, "the members are changing", lines)

    if wanted is None or wanted.by_id.keys() != {*witness.member_ids}:
        is_equal = False
    elif lines:
        is_equal = _are_equal(wanted, membership.parse_lines(lines, f"the members of server {witness.server_id}"))
    else:
        is_equal = wanted.members_crc == witness.members_crc
        if not is_equal and any(wildcard_hosts.lacks_routable_address(wanted, each) for each in wanted.by_id):
            return Answer(Committed.UNKNOWN, "the file has a wildcard address; to compare that, log in as super")
    if is_equal:
        return Answer(Committed.YES, "the ensemble has committed the file's members", lines)
    return Answer(Committed.NO, "the ensemble's members differ from the file's", lines)


def _are_equal(wanted: Membership, committed: Membership) -> bool:
    """Compare two memberships. A wildcard matches any address, and client addresses are ignored.

    Client addresses have no bearing on a quorum.
    """
    for server_id in wanted.by_id.keys() & committed.by_id.keys():
        if wildcard_hosts.lacks_routable_address(wanted, server_id):
            wanted = wildcard_hosts.with_addresses(wanted, server_id, committed.by_id[server_id].addresses)
    return _quorum_lines(wanted) == _quorum_lines(committed)


def _quorum_lines(members: Membership) -> list[str]:
    servers = tuple(each._replace(client=None, secure_client=None) for each in members.members)
    return [line.lower() for line in replace(members, members=servers).lines()]
