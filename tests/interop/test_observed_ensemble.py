"""A kazoo client whose session goes from Apache's servers to an observer of ours and back."""

import anyio
import pytest
from kazoo.protocol.connection import _CONNECTION_DROP

from tests.client.recipes.mirror_steps import CHANGED, CREATED, DELETED, Dialler, read_tree, run, take
from tests.interop.conftest import Connect, Servers
from tests.replica.keeper import frames
from tests.waiting import DEADLINE_S, wait_until
from tools.harness.raw_client import RawClient, request
from zkstore.client import connect as open_client

pytestmark = [pytest.mark.interop, pytest.mark.heavy]


def test_a_session_takes_its_ephemerals_and_watches_along(observed_ensemble: Servers, connect: Connect) -> None:
    hosts = observed_ensemble.hosts.split(",")
    other = connect(observed_ensemble)
    client = connect(Servers(hosts[-1]))
    session = client.client_id
    client.create("/on-the-move", ephemeral=True)
    other.create("/watched", b"0")
    wait_until(lambda: client.exists("/watched") is not None)
    seen: list[bytes] = []
    client.DataWatch("/watched", lambda data, stat: seen.append(data))
    for number, host in enumerate([*hosts, *hosts], 1):
        client.set_hosts(host)
        client._call(_CONNECTION_DROP, client.handler.async_result())
        wait_until(lambda host=host: client.connected and connected_to(client) == host)
        other.set("/watched", b"%d" % number)
        wait_until(lambda number=number: seen[-1] == b"%d" % number)
        assert client.client_id == session
        assert other.exists("/on-the-move").owner_session_id == session[0]
    client.stop()
    wait_until(lambda: other.exists("/on-the-move") is None)


def test_the_observer_announces_none_of_keepers_features_and_forwards_none(observed_ensemble: Servers) -> None:
    asked = frames.read(4, b"/keeper/feature_flags"), frames.try_remove(b"/a"), frames.multi(frames.try_remove(b"/a"))
    with RawClient(int(observed_ensemble.hosts.split(",")[0].rpartition(":")[2])) as client:
        client.handshake()
        codes = [client.call(request(1, *each)).code for each in (*asked, frames.remove(b"/a/none"))]
    assert codes == [frames.NO_NODE, frames.UNIMPLEMENTED, frames.UNIMPLEMENTED, frames.NO_NODE]


def connected_to(client: object) -> str:
    host, port = client._connection._socket.getpeername()  # type: ignore[attr-defined]
    return f"{host}:{port}"


def test_a_mirror_beside_apaches_ensemble_is_exact_at_the_observer(observed_ensemble: Servers) -> None:
    observer, voter, *_ = observed_ensemble.hosts.split(",")

    async def main() -> None:
        dialler = Dialler()
        with anyio.fail_after(DEADLINE_S):
            async with (
                open_client(voter) as writer,
                open_client(observer, dial=dialler.dial) as reader,
                reader.mirror("/mirrored") as mirror,
            ):
                changes = mirror.changes()
                await writer.create("/mirrored", b"0")
                await mirror.sync()
                await dialler.cut()
                await writer.create("/mirrored/a", ephemeral=True)
                await writer.set("/mirrored", b"1")
                await writer.delete("/mirrored/a")
                dialler.mend()
                assert [kind for kind, _, _ in await take(changes, 4)] == [CREATED, CREATED, CHANGED, DELETED]
                assert mirror == await read_tree(writer, "/mirrored")

    run(main)
