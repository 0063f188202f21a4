"""The comment `# ensembleVersion` among the members, which release 0.10.0 writes and this one only carries on."""

from dataclasses import replace

import pytest

from tests.consensus import harness
from tests.replica.ensemble import Ensemble
from zkstore.consensus.membership import parse
from zkstore.model.paths import CONFIG
from zkstore.model.record import data_of
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import ReconfigRequest


def configs(ensemble: Ensemble) -> set[bytes | None]:
    return {data_of(node.tree.records[CONFIG]) for node in ensemble.nodes.values()}


def test_a_new_ensemble_does_not_reconfigure_itself() -> None:
    ensemble = Ensemble(1, 2, 3)
    ensemble.settle()
    (founded,) = configs(ensemble)
    assert founded and b"#" not in founded
    ensemble.pass_time(130_000)
    assert configs(ensemble) == {founded}


def test_a_change_of_the_members_keeps_the_comment(monkeypatch: pytest.MonkeyPatch) -> None:
    switched = replace(harness.members(1, 2, 3), ensemble_version=6)
    monkeypatch.setattr(harness, "members", lambda *voters, observers: switched)
    ensemble = Ensemble(1, 2, 3, reconfig_enabled=True, skip_acl=True)
    ensemble.settle()
    client = ensemble.leader().client()
    lines = "\n".join(switched.lines()).replace("h1:2888:3888:participant", "h1:2888:3888:observer")
    client.request(Opcode.RECONFIG, ReconfigRequest(None, None, f"{lines}\n# ensembleVersion=9", -1).encode())
    ensemble.settle()
    assert client.replies()[0].code == 0
    ensemble.pass_time(3_000)
    (changed,) = configs(ensemble)
    assert changed and b":observer" in changed and b"\n# ensembleVersion=6\n" in changed


def test_a_later_version_is_a_comment_among_the_members_and_the_first_leaves_no_trace() -> None:
    members = parse("server.1=h:2888:3888;2181")
    assert "ensembleVersion" not in members.format()
    later = replace(members, ensemble_version=6)
    assert later.format().split("\n")[-2:] == ["# ensembleVersion=6", "version=0"]
    assert parse(later.format()) == later
    assert later.has_same_members(members)
