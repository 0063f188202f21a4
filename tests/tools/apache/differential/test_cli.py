"""The differential tester with real servers: Apache ZooKeeper against zkstore, and zkstore against itself."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from tests.trials import missing
from tools.apache.differential import cli
from tools.apache.differential.generate import Generator
from tools.apache.differential.run import Pair, reference, servers, shrink
from tools.apache.differential.script import Connect, SendRequest, Step
from tools.harness.servers import under_test
from zkstore.model.acl import OPEN_ACL
from zkstore.protocol.opcodes import CreateMode, Opcode
from zkstore.protocol.records import CreateRequest, CreateTtlRequest


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    """Apache ZooKeeper and zkstore."""
    apache = reference()
    if apache is None:
        missing("Apache ZooKeeper is not installed")
    with servers([apache, under_test.zkstore()], tmp_path_factory.mktemp("differential")) as addresses:
        yield Pair(addresses)


@pytest.mark.heavy
def test_apache_zookeeper_and_zkstore_send_the_same_replies(pair: Pair, capsys: pytest.CaptureFixture[str]) -> None:
    code = cli.compare(pair, range(1, 21), 60)
    assert code == 0, capsys.readouterr().out
    assert pair.reply_counts["create", 0] > 50


@pytest.mark.long
def test_they_send_the_same_replies_in_many_long_scripts(pair: Pair, capsys: pytest.CaptureFixture[str]) -> None:
    code = cli.compare(pair, range(1000, 1600), 200)
    assert code == 0, capsys.readouterr().out


@pytest.fixture(scope="module")
def unequal_pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    """Two zkstore servers, one of which refuses TTL znodes."""
    usual = under_test.zkstore()
    other = replace(usual, name="without TTL znodes", settings={"extendedTypesEnabled": "false"})
    with servers([usual, other], tmp_path_factory.mktemp("unequal")) as addresses:
        yield Pair(addresses)


def test_a_difference_is_found_and_shrunk_to_the_necessary_steps(unequal_pair: Pair) -> None:
    create = SendRequest("b", 9, Opcode.CREATE_TTL, CreateTtlRequest(b"~/c", b"", OPEN_ACL, CreateMode.TTL, 1000))
    needed: list[Step] = [Connect("b", "s2", is_new=True), create]
    script = [Connect("a", "s1", is_new=True), *needed]
    for xid in range(1, 6):
        script.insert(
            1, SendRequest("a", xid, Opcode.CREATE, CreateRequest(b"~/a", b"", OPEN_ACL, CreateMode.PERSISTENT))
        )
    found = unequal_pair.play(script)
    assert found is not None and found.step == len(script) - 1
    assert shrink(script, lambda kept: unequal_pair.play(kept) is not None) == needed


def test_a_difference_is_printed_with_the_command_that_reproduces_it(
    unequal_pair: Pair, capsys: pytest.CaptureFixture[str]
) -> None:
    assert cli.compare(unequal_pair, range(3, 4), 200) == 1
    report = capsys.readouterr().out
    assert "again: python -m tools compare-replies --seed 3 --scripts 1 --steps 200 --only " in report
    assert "sees from without TTL znodes:\n      reply to xid" in report
    assert "code -6\n" in report
    assert "1 of them with a difference" in report


def test_equal_servers_leave_nothing_behind_that_a_later_script_could_see(unequal_pair: Pair) -> None:
    script = [step for step in Generator(4).script(80) if not _may_ask_for_ttl(step)]
    assert len(script) > 40
    assert unequal_pair.play(script) is None
    assert unequal_pair.play(script) is None


def _may_ask_for_ttl(step: Step) -> bool:
    if not isinstance(step, SendRequest):
        return False
    return step.opcode in (Opcode.CREATE_TTL, Opcode.MULTI) or getattr(step.body, "flags", 0) >= CreateMode.TTL


def test_the_tool_reports_that_apache_zookeeper_is_missing(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(under_test, "APACHE_ENVIRONMENT", Path("/nowhere/zkEnv.sh"))
    assert cli.main([]) == 2
    assert "Apache ZooKeeper is missing (/nowhere/zkEnv.sh)" in capsys.readouterr().err
