"""An in-process ensemble of three servers: disk failures, divergence, snapshots and reconfiguration."""

import logging
import math
import socket
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import trio

from tests.net.peers.ensemble import Ensemble, Server, ensemble_of
from tests.server.service_client import Client
from tests.storage.histories import History, flip
from tests.waiting import DEADLINE_S, until
from tools.harness.raw_client import connect_request as greet
from tools.harness.raw_client import create, get_data, request, set_data
from zkstore import limits
from zkstore.consensus import forks
from zkstore.consensus.core import PendingConfig
from zkstore.consensus.effects import Follow, LogLine, Look
from zkstore.consensus.membership import Membership, parse_member
from zkstore.errors import ConfigError, DiskFullError, InvariantError, StorageError
from zkstore.protocol.messages import LEADING, SnapshotBegin
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import ReconfigRequest
from zkstore.protocol.segment import Segment
from zkstore.server.assembly import open_service
from zkstore.server.cluster import ensemble_peers
from zkstore.server.cluster.ensemble_peers import EnsemblePeers
from zkstore.server.config.config import Config
from zkstore.server.config.ensemble_config import EnsembleConfig
from zkstore.server.config.ensemble_settings import EnsembleSettings
from zkstore.server.host import host
from zkstore.server.host.checkpoints import Checkpoints
from zkstore.server.host.machine import RealMachine
from zkstore.server.host.snapshot_sender import SnapshotSender
from zkstore.server.service import Service
from zkstore.storage import segment_chain
from zkstore.storage.catch_up_log import CatchUpLog
from zkstore.storage.log import Log
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.store import Store
from zkstore.testing.ports import free_ports

pytestmark = [pytest.mark.trio, pytest.mark.heavy]

IDS = (1, 2, 3)


E1 = 1 << 32


@pytest.fixture
def configs(tmp_path: Path) -> dict[int, Config]:
    lines = zip(IDS, free_ports(len(IDS)), strict=True)
    membership = Membership(tuple(parse_member(n, f"127.0.0.1:{port}:{n}", "a test") for n, port in lines))
    return {
        n: Config(
            data_dir=tmp_path / str(n),
            client_host="127.0.0.1",
            client_port=0,
            tick_ms=5_000,  # The three share one process. With short ticks, a stall of the machine unseats the leader.
            session_timeout_ms_min=400,
            ensemble=EnsembleConfig(n, membership, EnsembleSettings(init_limit=1, sync_limit=4)),
        )
        for n in IDS
    }


@asynccontextmanager
async def running(configs: dict[int, Config]) -> AsyncIterator[dict[int, Service]]:
    """Start all configured servers, and yield them once they all serve."""
    with trio.fail_after(DEADLINE_S):
        async with AsyncExitStack() as stack:
            opened = [await stack.enter_async_context(open_service(each)) for each in configs.values()]
            services = dict(zip(configs, opened, strict=True))
            async with trio.open_nursery() as nursery:
                for service in services.values():
                    await nursery.start(service.run)
                for service in services.values():
                    await service.wait_until_serving()
                yield services
                for service in services.values():
                    service.stop()


def leader_of(services: dict[int, Service]) -> Service:
    [leader] = [service for service in services.values() if service.member.peer.state.role == LEADING]
    return leader


def followers_of(services: dict[int, Service]) -> list[Service]:
    leader = leader_of(services)
    return [service for service in services.values() if service is not leader]


@asynccontextmanager
async def client_of(service: Service) -> AsyncIterator[Client]:
    client = Client(await trio.open_tcp_stream(*service.address))
    await client.say(greet(10_000))
    await client.frame()
    yield client
    await client.close()


def refuse(segments: Any) -> None:
    raise DiskFullError("no space left")


@pytest.mark.request_path
async def test_an_acknowledged_write_is_on_all_disks_after_a_clean_shutdown(configs: dict[int, Config]) -> None:
    async with running(configs) as services:
        async with client_of(followers_of(services)[0]) as client:
            assert (await client.ask(create(1, b"/a", b"data"))).code == 0
        end = max(service.replica.tree.zxid for service in services.values())
        await until(lambda: all(service.replica.tree.zxid >= end for service in services.values()))
        digests = {service.replica.tree.digest for service in services.values()}
        assert len(digests) == 1
    for service in services.values():
        assert service.shutdown_marker is not None
        assert service.shutdown_marker.zxid >= end
    async with running(configs) as again:
        for service in again.values():
            async with client_of(service) as client:
                assert (await client.ask(get_data(1, b"/a"))).body[4:8] == b"data"


@pytest.mark.parametrize("of_leader", [False, True])
async def test_a_server_whose_disk_is_full_stands_aside_until_there_is_space(
    configs: dict[int, Config],
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    *,
    of_leader: bool,
) -> None:
    monkeypatch.setattr(host, "_PROBE_EVERY_MS", 300)
    caplog.set_level(logging.INFO)
    async with running(configs) as services:
        full = leader_of(services) if of_leader else followers_of(services)[0]
        other = next(service for service in followers_of(services) if service is not full)
        store = full._store
        append = store.append
        set_epochs = store.log.set_epochs
        async with client_of(leader_of(services)) as client:
            monkeypatch.setattr(store, "append", refuse)
            monkeypatch.setattr(store.log, "set_epochs", refuse)
            await client.say(create(1, b"/a"))
            await until(lambda: not full.replica.role.is_serving)
        await until(
            lambda: any(each.member.peer.state.role == LEADING for each in services.values() if each is not full)
        )
        await until(lambda: other.replica.role.is_serving)
        async with client_of(other) as client:
            assert (await client.ask(create(1, b"/b"))).code == 0
        monkeypatch.setattr(store, "append", append)
        monkeypatch.setattr(store.log, "set_epochs", set_epochs)
        await until(lambda: full.replica.role.is_serving)
        await until(lambda: full.replica.tree.digest == other.replica.tree.digest)
    assert "out of the quorum until its disk accepts writes" in caplog.text
    assert "the disk takes writes again" in caplog.text


async def test_the_only_voter_serves_reads_when_it_is_started_on_a_full_disk(
    configs: dict[int, Config], monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    assert configs[1].ensemble is not None
    [line] = [each for each in configs[1].ensemble.membership.members if each.server_id == 1]
    only = {1: replace(configs[1], ensemble=replace(configs[1].ensemble, membership=Membership((line,))))}
    async with running(only) as services, client_of(services[1]) as client:
        await client.ask(create(1, b"/a"))
        [(session_id, session)] = services[1].replica.tree.sessions.items()
    monkeypatch.setattr(host, "_PROBE_EVERY_MS", 100)
    with monkeypatch.context() as full:
        full.setattr(Log, "set_epochs", lambda *_, **__: refuse(None))
        async with running(only) as services:
            client = Client(await trio.open_tcp_stream(*services[1].address))
            await client.say(greet(10_000, session_id, session.password))
            await client.frame()
            assert (await client.ask(get_data(1, b"/a"))).code == 0
            assert (await client.ask(create(2, b"/b"))).code == -1
            assert "writes are refused until there is space; reads are still served" in caplog.text
            full.undo()
            await until(lambda: services[1].member.peer.state.adopted_epoch == 2)
            assert (await client.ask(create(3, b"/b"))).code == 0
            await client.close()


async def test_a_server_whose_tree_differs_stops_and_says_how(configs: dict[int, Config]) -> None:
    stopped: list[InvariantError] = []

    async def run(service: Service) -> None:
        try:
            await service.run()
        except* InvariantError as errors:
            stopped.extend(error for error in errors.exceptions if isinstance(error, InvariantError))
            stopped.extend(
                inner
                for error in errors.exceptions
                if isinstance(error, ExceptionGroup)
                for inner in error.exceptions
                if isinstance(inner, InvariantError)
            )

    with trio.fail_after(DEADLINE_S):
        async with AsyncExitStack() as stack:
            services = {n: await stack.enter_async_context(open_service(each)) for n, each in configs.items()}
            async with trio.open_nursery() as nursery:
                for service in services.values():
                    nursery.start_soon(run, service)
                for service in services.values():
                    await service.wait_until_serving()
                wrong = followers_of(services)[0]
                async with client_of(leader_of(services)) as client:
                    await client.ask(create(1, b"/a"))
                    await until(lambda: b"/a" in wrong.replica.tree.records)
                    digests = wrong.replica._commits._digests
                    digests[-1] = (digests[-1][0], 12345)
                    for number in range(2, 6):
                        await client.ask(create(number, b"/%d" % number))
                    await until(lambda: stopped)
                for service in services.values():
                    service.stop()
    [error] = stopped
    assert error.invariant == "I15"
    assert "the tree's digest is 0000000000003039, the leader's was " in str(error)


async def test_forced_members_are_a_warning_and_a_recent_event(
    configs: dict[int, Config], caplog: pytest.LogCaptureFixture
) -> None:
    async with open_service(configs[1]) as server:
        server.peers.handlers[LogLine](LogLine("writes may be missing", is_warning=True, event="forced"))
        assert (caplog.records[-1].levelname, caplog.records[-1].event) == ("WARNING", "forced")
        assert server.view.events.recent[-1]["text"] == "writes may be missing"


async def test_a_leaders_rejection_is_logged_once_until_the_server_serves_again(
    configs: dict[int, Config], caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    async with open_service(configs[1]) as server:
        handlers = server.peers.handlers
        for _ in range(3):
            handlers[LogLine](LogLine("server 2 was elected leader"))
            handlers[Look](Look("server 2: it knows an older configuration"))
        handlers[Follow](Follow(1, 2, -1, votes=False))
        handlers[Look](Look("server 2: it knows an older configuration"))
    assert [text.partition(":")[0] for text in caplog.messages[-4:]] == [
        "server 2 was elected leader",
        "no clients are served until there is a leader",
        "this server observes server 2, which leads epoch 1; clients are served",
        "no clients are served until there is a leader",
    ]


async def test_a_peer_port_in_use_is_a_configuration_error(configs: dict[int, Config]) -> None:
    ensemble = configs[1].ensemble
    assert ensemble is not None
    [address] = ensemble.listen_addresses(ensemble.me)
    with (
        socket.create_server(address),
        pytest.raises(ConfigError, match=r"cannot listen for other servers on 127\.0\.0\.1:.*Correct the line"),
    ):
        async with open_service(configs[1]):
            pytest.fail("it listens on a port that is taken")
    Store.open(configs[1].data_dir).close()


async def test_the_data_of_a_standalone_server_can_start_an_ensemble(
    configs: dict[int, Config], monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running({n: configs[n] for n in IDS}) as services, client_of(leader_of(services)) as client:
        await client.ask(create(1, b"/old"))
        end = leader_of(services).replica.tree.zxid
        await until(lambda: all(service.replica.tree.zxid >= end for service in services.values()))
    for config in configs.values():
        (config.data_dir / "log-end").unlink()  # It knows the member's epochs.
        store = Store.open(config.data_dir)
        store.log.set_epochs(Epochs(0, 0))
        store.log._put({b"ensemble_id": None})
        store.recover()
        store.close()
    async with running(configs) as services:
        assert leader_of(services).member.peer.state.epoch > 1
        async with client_of(leader_of(services)) as client:
            assert (await client.ask(get_data(1, b"/old"))).code == 0


async def test_the_last_one_to_stop_waits_for_nobody_to_take_over(
    configs: dict[int, Config], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("zkstore.server.host.ensemble._RESIGN_S_MAX", math.inf)
    patient = {n: replace(config, tick_ms=60_000) for n, config in configs.items()}
    async with running(patient) as services:
        leader = leader_of(services)
        for follower in followers_of(services):
            follower.stop()
        await until(lambda: not leader.member.peer.state.learners())
        assert leader.member.peer.state.role == LEADING


async def test_the_log_names_the_servers_that_are_awaited(
    configs: dict[int, Config], monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(ensemble_peers, "_NO_LEADER_WARNING_MS", 100)
    with trio.fail_after(DEADLINE_S):
        async with open_service(configs[1]) as service, trio.open_nursery() as nursery:
            await nursery.start(service.run)
            await until(lambda: "unreachable servers: 2, 3" in caplog.text)
            assert service.peers.mode == "looking"
            service.stop()


async def test_the_log_also_names_the_voters_of_a_pending_reconfig(
    configs: dict[int, Config], monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(ensemble_peers, "_NO_LEADER_WARNING_MS", 100)
    joining = parse_member(4, f"127.0.0.1:{free_ports(1)[0]}:4", "a test")
    with trio.fail_after(DEADLINE_S):
        async with AsyncExitStack() as stack, trio.open_nursery() as nursery:
            services = [await stack.enter_async_context(open_service(configs[n])) for n in (1, 2)]
            for service in services:
                state = service.member.peer.state
                state.pending = PendingConfig(1, Membership((state.config.by_id[1], joining)))
                await nursery.start(service.run)
            await until(lambda: "no quorum; unreachable servers: 3, 4" in caplog.text)
            for service in services:
                service.stop()


async def test_a_server_that_its_leader_refuses_again_and_again_warns_why(
    configs: dict[int, Config], monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(forks, "find", lambda own, other: None)  # as between older releases
    for n, path in ((1, b"/one"), (3, b"/three")):
        async with running({n: replace(configs[n], ensemble=None)}) as alone, client_of(alone[n]) as client:
            await client.ask(create(1, path))
    async with running({n: configs[n] for n in (1, 2)}):
        monkeypatch.setattr(ensemble_peers, "_NO_LEADER_WARNING_MS", math.inf)
        async with open_service(configs[3]) as third, trio.open_nursery() as nursery:
            await nursery.start(third.run)
            others = third.peers
            assert isinstance(others, EnsemblePeers)
            await until(lambda: "differ at zxid" in others._last_failure)
            others._warn_at_ms = 0
            await until(lambda: "no clients are served yet" in caplog.text)
            [warning] = [message for message in caplog.messages if "no clients are served yet" in message]
            assert "The last attempt ended: " in warning and "differ at zxid" in warning
            third.stop()


async def test_a_server_that_is_syncing_with_a_leader_says_so(
    configs: dict[int, Config], monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def take_long(self: SnapshotSender, *effect: object) -> None:
        await trio.sleep_forever()

    async with running({n: configs[n] for n in (1, 2)}) as two:
        leader = leader_of(two).member.peer.state.settings.server_id
        monkeypatch.setattr(ensemble_peers, "_NO_LEADER_WARNING_MS", math.inf)
        monkeypatch.setattr(SnapshotSender, "send", take_long)
        monkeypatch.setattr(CatchUpLog, "end_at_or_before", lambda self, zxid: None)
        async with open_service(configs[3]) as third, trio.open_nursery() as nursery:
            await nursery.start(third.run)
            others = third.peers
            assert isinstance(others, EnsemblePeers)
            await until(lambda: third.member.peer.state.leader_id == leader and others.links.reaches(leader))
            others._warn_at_ms = 0
            await until(
                lambda: f"yet: server {leader} was elected leader, but has not synced this server yet" in caplog.text
            )
            third.stop()


async def test_a_follower_very_far_behind_gets_the_tree_as_it_is_now(
    configs: dict[int, Config], monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    async with running(configs):
        pass
    async with running({n: configs[n] for n in (1, 2)}) as two, client_of(leader_of(two)) as client:
        await client.ask(create(0, b"/a"))
        for number in range(1, 100):
            assert (await client.ask(set_data(number, b"/a", b"%d" % number))).code == 0
    monkeypatch.setattr(limits, "CATCH_UP_TXNS_MAX", 40)
    async with running(configs) as services:
        await until(lambda: len({each.replica.tree.digest for each in services.values()}) == 1)
        async with client_of(services[3]) as client:
            assert (await client.ask(get_data(1, b"/a"))).body[4:6] == b"99"
    [sent] = [message for message in caplog.messages if message.startswith("sent the tree as of zxid")]
    assert int(sent.split()[6], 16) & 0xFFFF > 90, "an older one, and many txns after it"


async def test_a_follower_without_memory_for_two_trees_drops_its_own_first(
    configs: dict[int, Config], monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    async with running(configs) as services, client_of(leader_of(services)) as client:
        for path in (b"/a", b"/b", b"/c"):
            await client.ask(create(0, path, bytes(900_000)))
        await until(lambda: b"/c" in services[3].replica.tree.records)
    async with running({n: configs[n] for n in (1, 2)}) as two, client_of(leader_of(two)) as client:
        for number in range(1, 100):
            assert (await client.ask(set_data(number, b"/a", b"%d" % number))).code == 0
    monkeypatch.setattr(limits, "CATCH_UP_TXNS_MAX", 40)
    async with running(configs | {3: replace(configs[3], memory_bytes_max=1)}) as services:
        await until(lambda: len({each.replica.tree.digest for each in services.values()}) == 1)
        assert services[3].replica.tree.records == leader_of(services).replica.tree.records
    assert "the leader's tree does not fit into memory beside this server's" in caplog.text


async def test_a_follower_gets_past_what_is_damaged_in_its_leaders_log(configs: dict[int, Config]) -> None:
    """The leader's last snapshot is older than both the damage and the follower's state."""
    async with running({n: configs[n] for n in (1, 2)}) as two, client_of(leader_of(two)) as client:
        leader = leader_of(two)
        await client.ask(create(0, b"/a"))
        assert await leader.checkpoints.write(with_snapshot=True)
        async with running({3: configs[3]}):
            for number in range(1, 10):
                await client.ask(set_data(number, b"/a", b"%d" % number))
            damaged_zxid = leader.replica.tree.zxid + 5
        for number in range(10, 20):
            await client.ask(set_data(number, b"/a", b"%d" % number))
        corrupt(leader._store.log, damaged_zxid)
        async with running({3: configs[3]}) as third, client_of(third[3]) as reader:
            assert (await reader.ask(get_data(1, b"/a"))).body[4:6] == b"19"


def corrupt(log: Log, zxid: int) -> None:
    """Make every read of a log find damage at that zxid."""
    read_some = log.read_some

    def read_up_to_it(after_zxid: int, bytes_max: int) -> list[Segment]:
        """Raises DamageError on reaching that zxid."""
        found = read_some(after_zxid, bytes_max)
        if any(segment.first_zxid <= zxid <= segment.last_zxid for segment in found):
            raise segment_chain.damage("spoilt", zxid, log.path)
        return found

    log.read_some = read_up_to_it  # type: ignore[method-assign]


# --- server lines that change ---------------------------------------------------------------------


def without(configs: dict[int, Config], server_id: int, **changes: Any) -> dict[int, Config]:
    """Return the other servers' configurations, with that server's line removed."""
    left = {}
    for number, config in configs.items():
        if number != server_id:
            ensemble = config.ensemble
            assert ensemble is not None
            members = tuple(each for each in ensemble.membership.members if each.server_id != server_id)
            changed = replace(ensemble, membership=Membership(members))
            left[number] = replace(config, ensemble=changed, **changes)
    return left


def voters_of(service: Service) -> set[int]:
    return set(service.member.members.voters)


async def test_server_lines_that_all_have_change_the_members(configs: dict[int, Config]) -> None:
    async with running(configs) as services:
        assert voters_of(leader_of(services)) == {1, 2, 3}
    async with running(without(configs, 3)) as services:
        await until(lambda: all(voters_of(service) == {1, 2} for service in services.values()))


async def test_lines_older_than_a_reconfig_count_only_once_they_are_rewritten(
    configs: dict[int, Config], caplog: pytest.LogCaptureFixture
) -> None:
    configs = {n: replace(config, reconfig_enabled=True, skip_acl=True) for n, config in configs.items()}
    async with running(configs) as services:
        await reconfigure(leader_of(services), None, leaving="3")
        await until(lambda: all(voters_of(service) == {1, 2} for service in services.values()))
    for _ in range(2):
        async with running(configs) as services:
            await trio.sleep(0.5)  # longer than two ticks
            assert voters_of(leader_of(services)) == {1, 2}
            assert "the server lines are older than the committed membership" in caplog.text


async def test_data_that_was_moved_is_served_where_the_new_lines_say(
    configs: dict[int, Config], caplog: pytest.LogCaptureFixture
) -> None:
    async with running(configs) as services, client_of(leader_of(services)) as client:
        assert (await client.ask(create(1, b"/a"))).code == 0
    moved = tuple(parse_member(n, f"127.0.0.1:{port}:{n}", "") for n, port in zip(IDS, free_ports(3), strict=True))
    for n, config in configs.items():
        assert config.ensemble is not None
        configs[n] = replace(config, ensemble=replace(config.ensemble, membership=Membership(moved)))
    async with running(configs) as services:
        await until(lambda: all(service.member.members.members == moved for service in services.values()))
        assert all(b"/a" in service.replica.tree.records for service in services.values())
    assert "the server lines differ from the committed membership" in caplog.text


# --- a client port that moves ---------------------------------------------------------------------


async def reconfigure(service: Service, joining: str | None, leaving: str | None = None) -> None:
    async with client_of(service) as client:
        body = ReconfigRequest(joining, leaving, None, -1).encode()
        assert (await client.ask(request(1, Opcode.RECONFIG, body))).code == 0


def line_of(service: Service, client: str) -> str:
    ensemble = service.view.config().ensemble
    assert ensemble is not None
    return f"server.{ensemble.server_id}={ensemble.me.spec};{client}"


async def test_a_client_port_follows_a_reconfiguration_and_keeps_its_clients(configs: dict[int, Config]) -> None:
    configs = {n: replace(config, reconfig_enabled=True, skip_acl=True) for n, config in configs.items()}
    [port] = free_ports(1)
    async with running(configs) as services:
        moved = followers_of(services)[0]
        old = moved.address
        async with client_of(moved) as client:
            await reconfigure(leader_of(services), line_of(moved, f"127.0.0.1:{port}"))
            await until(lambda: moved.address == ("127.0.0.1", port))
            assert (await client.ask(create(1, b"/by-one-who-was-there"))).code == 0
        with pytest.raises(OSError):
            await trio.open_tcp_stream(*old)
        async with client_of(moved) as client:
            assert (await client.ask(create(1, b"/by-a-new-one"))).code == 0
        assert moved.view.config().client_port == port
        [number] = [n for n, service in services.items() if service is moved]
    async with running(configs) as again:
        assert again[number].address == ("127.0.0.1", port), "what was agreed on counts after a restart, too"


async def test_a_client_port_that_is_taken_leaves_clients_where_they_are(
    configs: dict[int, Config], caplog: pytest.LogCaptureFixture
) -> None:
    configs = {n: replace(config, reconfig_enabled=True, skip_acl=True) for n, config in configs.items()}
    async with running(configs) as services:
        here, other = followers_of(services)
        old = here.address
        await reconfigure(leader_of(services), line_of(here, f"127.0.0.1:{other.address[1]}"))
        await until(lambda: "clients are still served" in caplog.text)
        assert here.address == old
        async with client_of(here) as client:
            assert (await client.ask(create(1, b"/a"))).code == 0


# --- a member without memory ----------------------------------------------------------------------


async def test_a_follower_at_its_limit_has_growth_refused_at_every_server(
    configs: dict[int, Config], caplog: pytest.LogCaptureFixture
) -> None:
    async with running(configs) as services:
        tight, other = followers_of(services)
        roomy = tight._limit
        # The three share this process and its limit, so one gets a different limit, and never rereads it.
        tight._limit, tight._next_limit_check_ms = roomy._replace(growth_bytes=1), 1 << 62
        await until(lambda: leader_of(services).replica.refuses_growth)
        async with client_of(other) as client:
            assert (await client.ask(create(1, b"/a", bytes(600_000)))).code == -1
            assert (await client.ask(create(2, b"/small"))).code == 0
            tight._limit = roomy
            await until(lambda: not leader_of(services).replica.refuses_growth)
            assert (await client.ask(create(3, b"/a", bytes(600_000)))).code == 0
    assert "MiB of 0 MiB; the leader is notified, and refuses writes that grow the tree" in caplog.text


@pytest.fixture
def history() -> History:
    return History()


@pytest.fixture
def store(tmp_path: Path, history: History) -> Iterator[Store]:
    """With a snapshot of the first epoch's txn 5, and a log that goes on to 10."""
    store = Store.open(tmp_path)
    store.recover()
    store.append(history.fill(5))
    history.checkpoint(store)
    store.take_snapshot()
    store.append(history.fill(5))
    yield store
    store.close()


@pytest.fixture
async def two() -> AsyncIterator[Ensemble]:
    async with ensemble_of(Server(1), Server(2)) as ensemble:
        yield ensemble


async def sent(two: Ensemble, store: Store, history: History, *wanted: int, number: int = -1) -> int:
    """Send a snapshot, and return the zxid of the tree that the learner gets."""
    machine = RealMachine(store)
    trees = SnapshotSender(machine, Checkpoints(history.tree, machine, checkpoint_txns=1_000), two[1].port)
    link = await two.link(2, 1, number)
    found: list[tuple[int, int] | None] = []

    async def send() -> None:
        found.append(await trees.send(link, *wanted))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(send)
        while not found:
            await two.settle()
    await two.settle()
    [begin] = [message for message in two[2].messages if isinstance(message, SnapshotBegin)]
    assert found == [(begin.zxid, begin.crc)]
    return begin.zxid


def let_no_snapshot_be_copied(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(**_: bool) -> None:
        raise DiskFullError("no space left")

    monkeypatch.setattr(store, "take_snapshot", fail)


async def test_the_newest_snapshot_is_sent_or_another_one_where_it_is_too_old(
    two: Ensemble, store: Store, history: History
) -> None:
    assert await sent(two, store, history, E1 + 5) == E1 + 5
    two[2].received_from.clear()
    assert await sent(two, store, history, E1 + 6, number=-2) == E1 + 10


async def test_a_tree_older_than_the_learners_is_never_sent_though_the_disk_takes_no_other(
    two: Ensemble, store: Store, history: History, monkeypatch: pytest.MonkeyPatch
) -> None:
    let_no_snapshot_be_copied(store, monkeypatch)
    machine = RealMachine(store)
    trees = SnapshotSender(machine, Checkpoints(history.tree, machine, checkpoint_txns=1_000), two[1].port)
    link = await two.link(2, 1)
    with pytest.raises(StorageError, match="no snapshot could be made for a learner"):
        await trees.send(link, E1 + 6)
    await two.settle()
    assert two[2].messages == []


async def test_a_tree_that_is_only_rather_old_serves_where_the_disk_takes_no_other(
    two: Ensemble, store: Store, history: History, monkeypatch: pytest.MonkeyPatch
) -> None:
    let_no_snapshot_be_copied(store, monkeypatch)
    assert await sent(two, store, history, E1 + 2, E1 + 6) == E1 + 5


async def test_a_damaged_snapshot_keeps_no_learner_out(two: Ensemble, store: Store, history: History) -> None:
    snapshot = store.snapshots.newest()
    assert snapshot is not None
    file = snapshot.path / "data.mdb"
    file.write_bytes(flip(file.read_bytes(), 9_000))
    assert await sent(two, store, history) == E1 + 10
