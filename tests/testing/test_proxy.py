"""The proxy injects each fault at the chosen request, and passes everything else."""

import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
import trio
from kazoo.client import KazooClient

from tests.waiting import DEADLINE_MS, DEADLINE_S, wait_until
from tools.harness import raw_client
from zkstore.client import connect, connect_blocking
from zkstore.errors import ConnectionLossError
from zkstore.model.paths import CONFIG
from zkstore.protocol import jute
from zkstore.protocol.multi import TERMINATOR, MultiResponse
from zkstore.protocol.opcodes import CreateMode, Opcode
from zkstore.protocol.records import ConnectRequest, ConnectResponse, CreateRequest, RequestHeader
from zkstore.testing.chroot import Chroot
from zkstore.testing.proxy import FaultNotFiredError, Proxy
from zkstore.testing.requests import IDLE_FAULTS, LASTING_FAULTS, Fault
from zkstore.testing.servers import Ensemble, Server


class Bare:
    """A session with one connection, and without timers that a busy machine could set off."""

    def __init__(self, address: str, timeout_ms: int = 40_000) -> None:
        host, port = address.split(":")
        self._socket = socket.create_connection((host, int(port)), DEADLINE_S)
        self.close = self._socket.close
        self.session = ConnectResponse.decode(self._ask(ConnectRequest(0, 0, timeout_ms, 0, bytes(16), False).encode()))

    def register(self, path: bytes) -> None:
        create = CreateRequest(path, b"", ((31, "world", "anyone"),), CreateMode.EPHEMERAL)
        self._ask(RequestHeader(1, Opcode.CREATE).encode() + create.encode())

    def _ask(self, body: bytes) -> jute.Reader:
        self._socket.sendall(jute.buffer(body))
        length = int.from_bytes(self._socket.recv(4, socket.MSG_WAITALL))
        assert length, "no reply"
        return jute.Reader(self._socket.recv(length, socket.MSG_WAITALL))


def story(proxy: Proxy) -> list[str]:
    return [f"{each.client} {each}".strip() for each in proxy.timeline]


@pytest.mark.parametrize("fault", [fault for fault in Fault if fault not in (*IDLE_FAULTS, *LASTING_FAULTS)])
def test_a_fault_decides_about_the_write_and_the_session(zk_server: Server, zk_proxy: Proxy, fault: Fault) -> None:
    zk_proxy.inject(fault, "create /a-* #1")
    service = zk_server.run(lambda service: service)
    with connect_blocking(zk_proxy.address) as client:
        session_id = client.session_id
        with pytest.raises(ConnectionLossError):
            client.create("/a-0000000007")
        assert (session_id not in zk_server.sessions) == zk_proxy.has_expired == fault.startswith("expired")
        assert (client.retry(client.exists, "/a-0000000007") is None) == (fault in ("request-lost", "expired-before"))
    assert zk_server.run(lambda now: now is not service) == (fault == "server-crash")


def test_a_request_that_follows_a_close_gets_no_fault(zk_proxy: Proxy) -> None:
    zk_proxy.inject(Fault.REPLY_LOST, "create /late #1", is_required=False)
    with raw_client.RawClient(int(zk_proxy.address.partition(":")[2])) as client:
        client.handshake()
        assert client.call(raw_client.request(1, Opcode.CLOSE_SESSION) + raw_client.create(2, b"/late")).code == 0
        assert client.is_closed_by_server()
    assert [request.point for request in zk_proxy.requests] == ["close #1"]


def test_a_request_is_chosen_by_kind_path_and_occurrence(zk_proxy: Proxy) -> None:
    zk_proxy.lose_reply("setData", "/a*", nth=2)
    with connect_blocking(zk_proxy.address) as client:
        for path in ("/a", "/b"):
            client.set(client.create(path), b"")
        with pytest.raises(ConnectionLossError):
            client.set("/a", b"")
        assert str(zk_proxy.requests[-1]) == "set /a #2: ok   <-- reply-lost"


def test_a_fault_that_cannot_fire_is_an_error(zk_server: Server) -> None:
    with pytest.raises(FaultNotFiredError, match="delete /a #1 never fired"), Proxy(zk_server.address) as proxy:
        proxy.lose_request("delete", "/a")
    with pytest.raises(ValueError, match="choose from create"):
        proxy.lose_reply("/a")
    with pytest.raises(ValueError, match="give it a Server"):
        proxy.crash_at()


def test_silence_holds_a_reply_back_until_it_ends(zk_proxy: Proxy) -> None:
    with connect_blocking(zk_proxy.address) as client, connect_blocking(zk_proxy.direct) as direct:
        with ThreadPoolExecutor() as pool, zk_proxy.silent(requests=False):
            created = pool.submit(client.create, "/a")
            wait_until(lambda: direct.exists("/a"))
            assert not created.done()
        assert created.result() == "/a"


def test_a_delay_holds_a_reply_back(zk_proxy: Proxy, monkeypatch: pytest.MonkeyPatch) -> None:
    waited_s: list[float] = []
    monkeypatch.setattr(zk_proxy._closed, "wait", waited_s.append)
    with connect_blocking(zk_proxy.address) as client, zk_proxy.delay(250):
        client.sync()
        assert set(waited_s) == {0.25}


def test_a_four_letter_word_passes(zk_proxy: Proxy) -> None:
    host, port = zk_proxy.address.split(":")
    with socket.create_connection((host, int(port))) as connection, connection.makefile("rb") as reply:
        connection.sendall(b"envi")
        assert b"zookeeper.version" in reply.read()


def test_the_request_of_a_mirror_has_a_name(zk_proxy: Proxy) -> None:
    zk_proxy.lose_request("mirror")
    with connect_blocking(zk_proxy.address) as client, client.mirror("/a"):
        assert [each.point for each in zk_proxy.requests if each.fault] == ["mirror #1"]


@pytest.mark.parametrize("fault", IDLE_FAULTS)
def test_an_idle_fault_lets_the_reply_through(zk_proxy: Proxy, fault: Fault) -> None:
    zk_proxy.inject(fault, "create /a #1")
    with connect_blocking(zk_proxy.address) as client, connect_blocking(zk_proxy.direct) as direct:
        assert client.create("/a", ephemeral=True) == "/a"
        assert (direct.exists("/a") is None) == zk_proxy.has_expired == (fault is Fault.EXPIRED_IDLE)
        expected = "A (connects with a new session)" if zk_proxy.has_expired else "A (reconnects)"
        wait_until(lambda: expected in story(zk_proxy))


@pytest.mark.parametrize(
    ("fault", "steps"),
    [
        ("outage", ["(an outage of 0.3 s begins)", "(an outage of 0.3 s ends)", "A (its session expires)"]),
        ("silence", ["A (a silence of 0.3 s begins)", "A (its session expires)", "A (a silence of 0.3 s ends)"]),
    ],
)
def test_a_session_outlives_an_outage_but_no_silence(
    zk_server: Server, zk_proxy: Proxy, fault: str, steps: list
) -> None:
    zk_proxy.session_timeout_s = 0.2
    zk_proxy.inject(fault, "create /a #1")
    with closing(Bare(zk_proxy.address)) as client:
        assert client.session.timeout_ms == 200
        client.register(b"/a")
        zk_proxy.wait_until_healed()
    assert story(zk_proxy)[2:] == steps
    assert zk_proxy.has_expired and not zk_server.sessions


def test_an_outage_refuses_new_clients_and_a_direct_one_does_not_feel_it(zk_proxy: Proxy) -> None:
    zk_proxy.session_timeout_s = DEADLINE_S
    zk_proxy.inject("outage", "create /a #1")
    with closing(Bare(zk_proxy.address)) as client, connect_blocking(zk_proxy.direct) as direct:
        client.register(b"/a")
        host, port = zk_proxy.address.split(":")
        with socket.create_connection((host, int(port)), DEADLINE_S) as late:
            late.sendall(b"ruok")
            assert late.recv(4) == b""
        assert direct.exists("/a") and not zk_proxy.is_healed


@pytest.mark.parametrize(("asked_ms", "told_ms"), [(500, 2000), (4000, 4000), (30_000, 2000)])
def test_only_a_lasting_fault_shortens_sessions(zk_proxy: Proxy, asked_ms: int, told_ms: int) -> None:
    for expected_ms in (max(asked_ms, 4000), told_ms):
        with closing(Bare(zk_proxy.address, asked_ms)) as client:
            assert client.session.timeout_ms == expected_ms
        zk_proxy.inject("silence", "sync / #1", is_required=False)


def test_a_session_that_times_out_by_itself_counts_as_expired() -> None:
    with Server(tick_ms=50) as server, Proxy(server) as proxy, closing(Bare(proxy.address, 100)), proxy.silent():
        wait_until(lambda: not server.sessions)
        wait_until(lambda: proxy.has_expired)


@pytest.mark.parametrize("is_own", [True, False])
@pytest.mark.parametrize("point", ["sasl #1", "exists / #1"])
def test_a_session_expires_where_clients_have_to_log_in(is_own: bool, point: str) -> None:
    with (
        Server(sasl_passwords="alice=secret", require_sasl=True) as server,
        Proxy(server if is_own else server.address) as proxy,
    ):
        proxy.inject("expired-before", point)
        with connect_blocking(proxy.address, auth=[("sasl", b"alice:secret")], timeout_ms=DEADLINE_MS) as client:
            client.retry(client.exists, "/")
            assert client.session_id != proxy.requests[0].session_id


def test_the_timeline_tells_clients_apart_and_shows_events(zk_proxy: Proxy) -> None:
    with connect_blocking(zk_proxy.address) as one, connect_blocking(zk_proxy.address) as two:
        watcher = KazooClient(zk_proxy.address)
        watcher.start(DEADLINE_S)
        watcher.exists("/l", watch=lambda _: None)
        one.create("/l")
        two.create("/l/n-", ephemeral=True, sequential=True)
        for client in (one, two):
            client.children("/l")
        wait_until(lambda: "C (event: node created /l)" in story(zk_proxy))
        watcher.stop()
        watcher.close()
    assert [f"{each.client} {each.point}" for each in zk_proxy.requests if each.relies_on_session] == [
        "C exists /l #1",
        "B create /l/n- #1",
        "B children /l #2",
    ]


def test_a_chroot_is_hidden_guarded_and_removed(zk_server: Server) -> None:
    with Chroot(zk_server.address) as chroot, closing(Proxy(chroot.child())) as proxy:
        proxy.start()
        with connect_blocking(proxy.address) as client:
            client.create("/a")
        assert proxy.requests[0].point == "create /a #1"
        with connect_blocking(proxy.address.partition("/")[0]) as stray, pytest.raises(ConnectionLossError):
            stray.create("/a")
        with pytest.raises(FaultNotFiredError, match="refused to create /a: the client ignores"):
            proxy.check()
    with connect_blocking(zk_server.address) as client:
        assert not [name for name in client.children("/") if name == "a" or name.startswith("zkstore-test")]


def test_no_read_of_the_configuration_shows_an_address_that_bypasses_the_proxy() -> None:
    def get(path: bytes) -> bytes:
        header = jute.int32(Opcode.GET_DATA) + jute.boolean(False) + jute.int32(-1)
        return header + jute.buffer(path) + jute.boolean(False)

    async def read(address: str) -> list[bytes | None]:
        async with connect(address) as client:
            reply = await client._session.request(Opcode.MULTI_READ, get(b"/missing") + get(CONFIG) + TERMINATOR)
            _, in_multi_read = MultiResponse.decode(reply.body).results
            in_listing = await client.children_with_data("/zookeeper")
            return [data for data, _ in (await client.get_config(), in_multi_read.response, in_listing["config"])]

    with Ensemble() as ensemble, Proxy(ensemble) as proxy:
        assert all(b"server.1=" in data for data in trio.run(read, proxy.direct))
        assert trio.run(read, proxy.address) == [b"", b"", b""]
        assert {"get", "multi_read", "list_with_stat_and_data"} <= {each.kind for each in proxy.requests}


def test_a_program_in_a_chroot_cannot_reconfigure_the_servers(zk_server: Server) -> None:
    with (
        pytest.raises(FaultNotFiredError, match="refused to reconfig"),
        Chroot(zk_server.address) as chroot,
        Proxy(chroot) as proxy,
        connect_blocking(proxy.address) as client,
        pytest.raises(ConnectionLossError),
    ):
        client.reconfigure(leaving="1")
