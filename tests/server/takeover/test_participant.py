"""Three servers follow a fake Apache leader, and complete or abort a takeover."""

import math
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest
import trio

from tests.server.cluster.apache_voter import records
from tests.server.takeover.participants import HOLD_MS, NAME, Participants
from tests.waiting import DEADLINE_S, wait_until
from tools.harness.fake_apache.ensemble import MEMBERS
from zkstore.apache import lag
from zkstore.apache.conversion import password_of
from zkstore.cli import takeover as command
from zkstore.cli.main import main
from zkstore.client import connect_blocking
from zkstore.client.connect_string import Address
from zkstore.control import local_servers
from zkstore.control.takeover import plan
from zkstore.control.takeover.new_servers import NewServers
from zkstore.errors import ConfigError, ProtocolError
from zkstore.model.paths import CONFIG
from zkstore.offline.resetting import set_aside
from zkstore.protocol.segment import Segment
from zkstore.server import apache_service, assembly
from zkstore.server.access import authentication
from zkstore.server.host import boot
from zkstore.server.takeover import apache_epochs, old_ensemble, participant, rpc
from zkstore.server.takeover import first_segment as foundings
from zkstore.server.takeover.apache_epochs import Answer, EpochReader
from zkstore.server.takeover.participant_state import Founding
from zkstore.storage.store import Store

pytestmark = pytest.mark.heavy


@pytest.fixture
def new_servers(tmp_path: Path) -> Iterator[Participants]:
    with ExitStack() as stack:
        yield Participants(tmp_path, stack)


def test_they_take_over_by_themselves_once_the_others_have_ended(new_servers: Participants) -> None:
    end_zxid = new_servers.arm()
    with new_servers.voters[0].lock:
        newest = max(path for path in new_servers.ensemble.trees[-1].nodes if not path.startswith(b"/zookeeper"))
    for listener in new_servers.held:
        listener.close()
    new_servers.reach("succeeded")
    wait_until(lambda: sorted(server.mode for server in new_servers.servers) == ["follower", "follower", "leader"])

    wait_until(lambda: all(b"server.3=127.0.0.1" in records(server)[CONFIG] for server in new_servers.servers))
    for server in new_servers.servers:
        assert newest in records(server)
        assert server.run(lambda service: service.replica.settings.server_id) == server.server_id
    assert end_zxid < new_servers.servers[0].run(lambda service: service.replica.tree.zxid)

    new_servers.servers[1].restart()
    assert new_servers.tell(new_servers.servers[1], "status")["stage"] == "succeeded"


def test_voters_that_came_by_the_old_servers_files_are_known(new_servers: Participants) -> None:
    """No txn says so: /zookeeper/config stays as it was when the new servers first came."""
    with new_servers.voters[0].lock:
        new_servers.ensemble.members = (
            MEMBERS + b"\nserver.4=127.0.0.4:1:2:participant\nserver.5=127.0.0.5:1:2:participant"
        )
        new_servers.ensemble.epoch += 1
        new_servers.ensemble.run(1)
        for voter in new_servers.voters:
            voter.hangs_up = True
    wait_until(lambda: all(new_servers.tell(each, "status")["epoch"] == 2 for each in new_servers.servers))

    old = plan.servers_in(new_servers.tell(new_servers.servers[0], "status")["old_members"].encode())

    assert [each.server_id for each in old] == [1, 2, 3, 4, 5]


def test_no_checkpoint_is_written_before_the_new_log_has_begun(
    new_servers: Participants, monkeypatch: pytest.MonkeyPatch
) -> None:
    def write_slowly(
        store: Store,
        segment: Segment,
        founding: Founding,
        once: Callable[[Store, Segment, Founding], None] = foundings.write,
    ) -> None:
        time.sleep(1)
        once(store, segment, founding)

    monkeypatch.setattr(foundings, "write", write_slowly)
    new_servers.take_over()


def test_they_follow_as_before_if_the_old_ensemble_goes_on(new_servers: Participants) -> None:
    new_servers.arm()
    for voter in new_servers.voters:
        voter.are_stopped = False
    with new_servers.voters[0].lock:
        new_servers.ensemble.run(3)
    reports = new_servers.reach("following")
    assert all("the old ensemble goes on" in report["reason"] for report in reports)
    new_servers.servers[0].restart()
    assert new_servers.tell(new_servers.servers[0], "status")["stage"] == "following"


@pytest.mark.parametrize("speak_tls", [False, True])
def test_a_server_that_missed_the_outcome_asks_the_others(
    speak_tls: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with ExitStack() as stack:
        new_servers = Participants(tmp_path, stack, speak_tls=speak_tls)
        new_servers.arm()
        now_ms = participant.monotonic_ms
        monkeypatch.setattr(participant, "monotonic_ms", lambda: now_ms() + HOLD_MS)
        new_servers.tell(new_servers.servers[0], "succeed")  # the others never see that the old voters have gone
        new_servers.reach("succeeded")


@pytest.mark.parametrize("stage", ["prepared", "armed"])
def test_a_server_hangs_up_for_lag_only_once_the_takeover_is_over(
    stage: str, new_servers: Participants, monkeypatch: pytest.MonkeyPatch
) -> None:
    server = new_servers.servers[0]

    def hangs_up_when_late(service: apache_service.ApacheService) -> bool:
        peers, reasons = service.peers, []
        with monkeypatch.context() as patch:
            patch.setattr(peers._lag, "_phase", lag._Phase.OBSERVING)
            patch.setattr(peers._lag, "_queue_ms", 3_600_000)
            patch.setattr(peers, "_end", reasons.append)
            peers.tick()
        return bool(reasons)

    if stage == "armed":
        new_servers.arm()
    else:
        new_servers.tell(server, "prepare", order=new_servers.order)
    assert not server.run(hangs_up_when_late)
    assert new_servers.tell(server, "status")["stage"] == stage
    new_servers.tell(server, "withdraw")
    assert server.run(hangs_up_when_late)


def test_an_invalid_request_changes_nothing(new_servers: Participants) -> None:
    server = new_servers.servers[0]
    token = server.run(lambda service: service.token)
    endless = {"verb": "arm", "name": NAME, "after_zxid": math.inf}
    for fields in ({"verb": "dance"}, {"verb": "prepare"}, {"verb": "prepare", "order": [1]}, {"verb": "ask"}, endless):
        report = trio.run(partial(rpc.call, "127.0.0.1", server.port, {**fields, "tokens": [token]}))
        assert report["stage"] == "following"
        assert report["reason"] not in ("", rpc.NOT_AUTHORISED)
    wrong = {"auth": [["digest", 5], [[], {}]]}
    assert not server.run(lambda service: service.takeover._is_authorised(wrong, "192.0.2.1"))


def test_a_request_from_loopback_needs_the_token_which_the_command_finds(new_servers: Participants) -> None:
    server, other = new_servers.servers[:2]
    for tokens in ([], [""], [other.run(lambda service: service.token)], 5):
        report = new_servers.tell(server, "prepare", order=new_servers.order, tokens=tokens)
        assert (report["stage"], report["reason"]) == ("following", rpc.NOT_AUTHORISED)
    found = local_servers.tokens_at("127.0.0.1", server.port)
    assert not server.run(lambda service: service.takeover._is_authorised({"tokens": found}, "192.0.2.1"))
    assert new_servers.tell(server, "prepare", order=new_servers.order, tokens=found)["stage"] == "prepared"


def test_a_request_that_is_nested_too_deeply_is_refused() -> None:
    text = b"[" * 60_000
    with pytest.raises(ProtocolError, match="is not a takeover message"):
        rpc.decode(len(text).to_bytes(4) + text)


def test_a_plan_finds_out_whether_requests_would_be_accepted(
    new_servers: Participants, monkeypatch: pytest.MonkeyPatch
) -> None:
    addresses = [Address("127.0.0.1", each.port) for each in new_servers.servers]
    assert trio.run(NewServers(addresses, [], None).problems) == []
    monkeypatch.setattr(local_servers, "tokens_at", lambda host, port: [])
    refusals = trio.run(NewServers(addresses, [], None).problems)
    assert ["--auth-file" in each for each in refusals] == [True] * 3
    assert [each["reason"] for each in new_servers.reach("following")] == [""] * 3


def test_status_succeeds_only_while_the_new_ensemble_commits(
    new_servers: Participants, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    status = ["takeover", "status", ",".join(each.address for each in new_servers.servers)]
    assert main(status) == 1
    assert "the old ensemble serves" in capsys.readouterr().err
    new_servers.take_over()
    monkeypatch.setattr(command, "_COMMIT_S_MAX", DEADLINE_S)
    assert main(status) == 0
    with socket.create_server(new_servers.order.held[0]):
        monkeypatch.setattr(apache_epochs, "_REPLY_TIMEOUT_S", 0.1)
        assert main(status) == 1
        assert "AN OLD SERVER RUNS" in capsys.readouterr().err
        assert main(["status", status[-1]]) == 1
        assert "answers at 1 of ZooKeeper's old addresses" in capsys.readouterr().out

    first, *others = new_servers.servers
    for server in others:
        server.stop()
    wait_until(lambda: first.mode == "looking")
    monkeypatch.setattr(command, "_COMMIT_S_MAX", 0.3)
    assert main(["takeover", "status", first.address]) == 1
    assert "COMMITTED NOTHING" in capsys.readouterr().err


def test_status_and_plan_pass_on_the_fault_of_one_server_among_three(
    new_servers: Participants, capsys: pytest.CaptureFixture[str]
) -> None:
    addresses = ",".join(each.address for each in new_servers.servers)
    wait_until(lambda: main(["status", addresses]) == 0)
    last = new_servers.servers[-1]
    last.run(lambda service: setattr(service.view.own_facts, "refusal", lambda: "maxCnxns"))
    for words in (["status"], ["takeover", "plan", "--accept", "clients,settings"]):
        assert main([*words, addresses]) == 1
        assert "".join(capsys.readouterr()).count(f"{last.address}: it refuses new clients: maxCnxns") == 1


def test_retired_servers_are_not_looked_for_and_both_plan_and_status_say_so(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(old_ensemble, "_WATCH_EVERY_S", 0)
    monkeypatch.setattr(command, "_COMMIT_S_MAX", DEADLINE_S)
    with ExitStack() as stack:
        new_servers = Participants(tmp_path, stack, old_servers_retired="true")
        addresses = ",".join(each.address for each in new_servers.servers)
        assert main(["takeover", "plan", addresses]) == 1
        assert "remove zkstore.oldServersRetired" in capsys.readouterr().err
        new_servers.take_over()
        assert main(["takeover", "status", addresses]) == 0
        assert "does not look for old servers" in capsys.readouterr().out
        assert [each["looks_begun"] for each in new_servers.reach("succeeded")] == [0, 0, 0]


def test_local_sessions_have_apaches_passwords_until_the_takeover_and_then_random_ones(tmp_path: Path) -> None:
    with ExitStack() as stack:
        new_servers = Participants(tmp_path, stack, local_sessions="true")
        server = new_servers.servers[0]

        def is_derived() -> bool:
            with connect_blocking(server.address) as client:
                session_id = client.session_id
                password = server.run(lambda service: service.replica.local_sessions.password(session_id))
            assert password is not None
            return password == password_of(session_id)

        assert is_derived()
        new_servers.take_over()
        assert not is_derived()


def test_a_server_that_died_while_armed_learns_the_outcome_before_it_starts_as_a_member(
    new_servers: Participants,
) -> None:
    new_servers.arm()
    late, witness, _ = new_servers.servers
    config = late.run(lambda service: service.view.config())
    config = replace(config, ensemble=config.ensemble.successor)
    late.stop()
    store, _ = boot.open_store(config)
    with closing(store):
        check_start = partial(apache_service.check_start, config, authentication.load(config), store)
        with pytest.raises(ConfigError, match=r"Put zkstore\.observe back"):
            trio.run(check_start)
        for listener in new_servers.held:
            listener.close()
        new_servers.tell(witness, "succeed")
        wait_until(lambda: witness.mode in ("leader", "follower"))
        trio.run(check_start)
        assert foundings.read_record(store).has_succeeded


def test_a_server_that_was_reset_begins_no_empty_ensemble_beside_apache(
    new_servers: Participants, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def ask_voter(*_: object) -> Answer:
        return answer

    async def start() -> None:
        async with assembly.open_service(config):
            pass

    new_servers.take_over()
    first, *others = new_servers.servers
    config = first.run(lambda service: service.view.config())
    first.stop()
    set_aside(first.data_dir, None)
    answer = Answer(is_listening=True, epoch=1)
    monkeypatch.setattr(EpochReader, "ask_voter", ask_voter)
    former = next(first.data_dir.glob("former-*"))
    check = partial(trio.run, apache_service.check_start_after_reset, config, authentication.load(config), former)
    check()  # It may rejoin an ensemble that runs.
    for server in others:
        server.stop()
    with pytest.raises(ConfigError, match=r"put zkstore\.observe back"):
        trio.run(start)
    answer = Answer(is_listening=False)
    check()
    (former / "log" / "data.mdb").write_bytes(b"damaged")
    check()
