"""Whether the members of a zoo.cfg are committed: yes, no or unknown."""

from pathlib import Path
from typing import Any

import pytest

from zkstore.consensus import membership
from zkstore.control.status.committed_members import answer, read_members
from zkstore.control.status.survey import Survey
from zkstore.server.health.facts import Facts, Voting
from zkstore.server.health.judgement import judge

FIRST = "server.1=zk1:2888:3888\n"
MEMBERS = membership.parse(f"{FIRST}server.2=[fd00::2]:2888:3888")


def surveyed(*, shows_lines: bool = True, **changes: Any) -> Survey:
    facts = Facts(1, "leader", member_ids=[1, 2], members_crc=MEMBERS.members_crc, votings=[Voting.of(MEMBERS)])
    report = {"member_lines": list(MEMBERS.lines())} if shows_lines else {}
    return Survey([], [], judge([facts._replace(**changes)]), {1: report})


@pytest.mark.parametrize(
    ("second", "for_the_owner", "for_a_stranger"),
    [
        ("server.2=[fd00::2]:2888:3888", "yes", "yes"),
        ('server.2 : "[FD00:0::02]:2888:3888:participant" # new', "yes", "yes"),
        ("server.2=0.0.0.0:2888:3888", "yes", "unknown"),
        ("server.2=[fd00::3]:2888:3888", "no", "no"),
        ("server.2=[fd00::2]:2889:3888", "no", "no"),
        ("server.2=[fd00::2]:2888:3888:observer", "no", "no"),
        ("server.2=[fd00::2]:2888:3888\ngroup.1=1:2\nweight.1=3", "no", "no"),
        ("server.3=[fd00::2]:2888:3888", "no", "no"),
        ("", "no", "no"),
    ],
)
def test_lines_are_compared_by_their_meaning(
    tmp_path: Path, second: str, for_the_owner: str, for_a_stranger: str
) -> None:
    (tmp_path / "zoo.cfg").write_text(f"tickTime=2000\n{FIRST}{second}\n")
    wanted = read_members(tmp_path / "zoo.cfg")
    assert answer([surveyed()], wanted).committed == for_the_owner
    assert answer([surveyed(shows_lines=False)], wanted).committed == for_a_stranger


@pytest.mark.parametrize(
    ("surveys", "committed", "reason"),
    [
        ([surveyed(votings=[Voting.of(MEMBERS)] * 2)], "no", "are changing"),
        ([surveyed(mode="standalone")], "no", "standalone"),
        ([surveyed(mode="looking")], "unknown", "has a leader"),
        ([surveyed(mode="read-only")], "unknown", "has a leader"),
        ([surveyed(members_crc=0)], "unknown", "only members of a zkstore ensemble"),
        ([Survey([], [])], "unknown", "no zkstore server"),
        ([surveyed(), surveyed()], "unknown", "several ensembles"),
        ([surveyed(mode="observer", member_ids=[], votings=[]), surveyed()], "yes", "has committed"),
        ([surveyed(mode="standalone"), surveyed()], "yes", "has committed"),
        ([surveyed(mode="standalone"), surveyed(mode="looking")], "unknown", "has a leader"),
        ([Survey([], []), surveyed()], "yes", "has committed"),
    ],
)
def test_equal_lines_count_only_at_a_server_that_can_tell(surveys: list[Survey], committed: str, reason: str) -> None:
    found = answer(surveys, MEMBERS)
    assert found.committed == committed
    assert reason in found.reason
