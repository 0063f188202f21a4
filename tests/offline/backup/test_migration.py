"""Migration from Apache ZooKeeper to zkstore and back, with real servers. Clients must see no difference."""

import json
import random
import shutil
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import KazooException
from kazoo.retry import KazooRetry
from kazoo.security import make_acl

from tests.interop.ensemble import Ensemble
from tests.interop.processes import ServerProcess, run_zkstore
from tests.offline.backup.apache_server import ApacheServer, require_apache
from tests.waiting import DEADLINE_S, wait_until
from tools.apache.differential import cli
from tools.apache.differential.run import SETTINGS, Pair
from tools.harness.raw_client import RawClient, request
from tools.harness.sample_tree import fill, read_tree
from tools.harness.servers import under_test
from zkstore.apache.conversion import password_of
from zkstore.protocol.opcodes import Opcode
from zkstore.testing.ports import free_ports

pytestmark = [pytest.mark.interop, pytest.mark.heavy]

FIRE_S_MAX = 60.0
SUPER = ("--super-digest", SETTINGS["DigestAuthenticationProvider.superDigest"])


@pytest.fixture
def apaches() -> Iterator[list[ApacheServer]]:
    """A list of servers that are killed when the test ends."""
    require_apache()
    servers: list[ApacheServer] = []
    yield servers
    for server in servers:
        server.kill()


@pytest.fixture
def zkstores() -> Iterator[list[ServerProcess]]:
    servers: list[ServerProcess] = []
    yield servers
    for server in servers:
        server.close()


@contextmanager
def connected(hosts: str) -> Iterator[KazooClient]:
    """Yield a client that keeps reconnecting. If it is disconnected at the end, it leaves its session open."""
    retry = KazooRetry(max_tries=-1, delay=0.05, backoff=1, max_jitter=0.1)
    client = KazooClient(hosts, timeout=40.0, connection_retry=retry)
    client.start(timeout=DEADLINE_S)
    try:
        yield client
    finally:
        client.stop()
        client.close()


def assert_goes_on(port: int, session_id: int, password: bytes) -> None:
    """Assert that the session can be resumed with its password."""
    with RawClient(port) as stranger:
        stranger.session_id, stranger.password = session_id, bytes(16)
        assert stranger.handshake(40_000).session_id == 0
    with RawClient(port) as owner:
        owner.session_id, owner.password = session_id, password
        assert owner.handshake(40_000).session_id == session_id


def assert_digests_fit(server: ApacheServer) -> None:
    """Assert that the server has found no digest mismatch."""
    assert "zk_digest_mismatches_count\t0\n" in server.stats()


def served(zkstores: list[ServerProcess], data_dir: Path, port: int | None = None) -> ServerProcess:
    server = ServerProcess(data_dir, *SUPER)
    server.port = port or server.port
    zkstores.append(server)
    server.start()
    return server


def run(*arguments: str | Path) -> dict[str, object]:
    """Run a subcommand, which must succeed."""
    done = run_zkstore(*map(str, arguments), "--json")
    assert done.returncode == 0, done.stderr
    found: dict[str, object] = json.loads(done.stdout)
    return found


@pytest.mark.parametrize("compression", [pytest.param("", marks=pytest.mark.long), "gz", "snappy"])
def test_a_server_that_was_killed_is_replaced_under_its_clients_and_replaces_in_turn(
    tmp_path: Path, apaches: list[ApacheServer], zkstores: list[ServerProcess], compression: str
) -> None:
    settings = {"snapshot.compression.method": compression} if compression else {}
    apache = ApacheServer(tmp_path / "apache", settings=settings)
    apaches.append(apache)
    apache.start()
    with RawClient(apache.port) as raw, connected(apache.hosts) as client:
        raw.handshake(40_000)
        raw_session = raw.session_id, raw.password
        fill(client, raw)
    apache.kill()
    apache.start()  # At startup, it writes a snapshot of what it has recovered.
    with connected(apache.hosts) as client:
        states: list[str] = []
        client.add_listener(states.append)
        session = client.client_id
        client.set("/app", b"three")
        client.create("/app/mine", b"", ephemeral=True)
        before = read_tree(apache.hosts)
        apache.kill()

        run("import", apache.data_dir, tmp_path / "imported")
        zkstore = served(zkstores, tmp_path / "imported", apache.port)
        wait_until(lambda: states[-1:] == [KazooState.CONNECTED])
        assert (client.client_id, KazooState.LOST in states) == (session, False)
        assert_goes_on(zkstore.port, *raw_session)
        assert read_tree(zkstore.hosts) == before
        client.create("/app/job-", b"", sequence=True)
        client.set_acls("/app/binary", before["/secret"].acl)
        after = read_tree(zkstore.hosts)
        assert {"/raw-mine", "/app/mine"} < set(after)
        zkstore.kill()

        run("export", "--format", "apache", tmp_path / "imported", tmp_path / "exported" / "data")
        again = ApacheServer(tmp_path / "exported")
        apaches.append(again)
        again.start()
        for session_id, password in (session, raw_session):
            assert_goes_on(again.port, session_id, password)
        assert read_tree(again.hosts) == after
        assert_digests_fit(again)


def test_what_was_imported_and_exported_is_the_same_for_apache(tmp_path: Path, apaches: list[ApacheServer]) -> None:
    first = ApacheServer(tmp_path / "first")
    apaches.append(first)
    first.start()
    with RawClient(first.port) as raw, connected(first.hosts) as client:
        raw.handshake(40_000)
        fill(client, raw)
        before = read_tree(first.hosts)
        first.kill()
    run("import", first.data_dir, tmp_path / "imported")
    found = run("export", "--format", "apache", tmp_path / "imported", tmp_path / "second" / "data")
    assert found["notes"] == [
        "1 TTL znode: start the server with -Dzookeeper.extendedTypesEnabled=true, else it takes them for ephemerals"
        " of sessions that are gone",
        "1 container: use a server of 3.5 or later; 3.4 takes them for ephemerals of sessions that are gone",
    ]
    second = ApacheServer(tmp_path / "second")
    apaches.append(second)
    second.start()
    assert read_tree(second.hosts) == before
    assert_digests_fit(second)


def test_snapshots_taken_under_load_become_the_exact_tree(
    tmp_path: Path, apaches: list[ApacheServer], zkstores: list[ServerProcess]
) -> None:
    apache = ApacheServer(tmp_path / "apache", settings={"snapCount": "200", "preAllocSize": "64"})
    apaches.append(apache)
    apache.start()
    taken = apache.data_dir / "version-2"

    def is_enough() -> bool:
        return len(list(taken.glob("snapshot.*"))) > 11

    threads = [threading.Thread(target=fire, args=(apache.hosts, number, is_enough)) for number in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    apache.kill()
    snapshots = sorted(taken.glob("snapshot.*"), key=lambda path: int(path.suffix[1:], 16))
    assert len(snapshots) > 11
    shutil.copytree(apache.data_dir, tmp_path / "copy")
    # All snapshots lead to the same tree, and every digest in the logs is checked on the way.
    digests = set()
    for count in range(6):
        for snapshot in snapshots[len(snapshots) - count * 2 :]:
            (tmp_path / "copy" / "version-2" / snapshot.name).unlink(missing_ok=True)
        found = run("import", tmp_path / "copy", tmp_path / f"imported-{count}")
        assert found["notes"] == []
        digests.add((found["digest"], found["zxid"]))
    assert len(digests) == 1
    apache.start()
    assert read_tree(served(zkstores, tmp_path / "imported-0").hosts) == read_tree(apache.hosts)


def fire(hosts: str, number: int, is_enough: Callable[[], bool]) -> None:
    """Make random writes, in one session after another."""
    rng = random.Random(number)
    until_s = time.monotonic() + FIRE_S_MAX
    while not is_enough() and time.monotonic() < until_s:
        client = KazooClient(hosts, timeout=40)
        client.start(timeout=DEADLINE_S)
        for _ in range(40):
            pending = []
            for _ in range(10):
                path = "/" + "/".join(rng.choice("abc") for _ in range(rng.randint(1, 3)))
                step = rng.randrange(6)
                if step < 3:
                    pending.append(client.create_async(path, b"%d" % rng.randrange(99), ephemeral=step == 2))
                elif step == 3:
                    pending.append(client.delete_async(path))
                elif step == 4:
                    pending.append(client.set_async(path, b"%d" % rng.randrange(99)))
                else:
                    acl = make_acl("ip", f"10.0.0.{rng.randrange(4)}", all=True)
                    pending.append(client.set_acls_async(path, [acl, make_acl("world", "anyone", all=True)]))
            for each in pending:
                with suppress(KazooException):
                    each.get(timeout=DEADLINE_S)
        client.stop()
        client.close()


def test_an_ensemble_goes_on_where_the_apache_one_was(tmp_path: Path) -> None:
    samples = Path(__file__).parents[3] / "data" / "samples" / "apache-3.8.0" / "ensemble"
    ensemble = Ensemble(tmp_path, *SUPER)
    try:
        for number in (1, 2, 3):
            run("import", samples / "data", tmp_path / str(number))
        ensemble.start()
        seen = read_tree(ensemble.hosts)
        assert set(json.loads((samples / "seen.json").read_text())) == set(seen)
        assert seen["/app"].data == b"three"
        assert b"server.1=127.0.0.1:" in seen["/zookeeper/config"].data
        assert seen["/zookeeper/config"].stat.mzxid >> 32 == 2  # the epoch after the old ensemble's
        with RawClient(ensemble.servers[1].port) as raw:
            raw.session_id = seen["/raw-mine"].stat.ephemeralOwner
            raw.password = password_of(raw.session_id)
            assert raw.handshake(40_000).session_id == seen["/raw-mine"].stat.ephemeralOwner
    finally:
        for server in ensemble.servers.values():
            server.close()


def test_json_lines_hold_everything(tmp_path: Path, zkstores: list[ServerProcess]) -> None:
    server = served(zkstores, tmp_path / "first")
    with RawClient(server.port) as raw, connected(server.hosts) as client:
        raw.handshake(40_000)
        fill(client, raw)
        before = read_tree(server.hosts)
        server.kill()
    exported = run("export", "--format", "jsonl", tmp_path / "first", tmp_path / "tree.jsonl")
    imported = run("import", tmp_path / "tree.jsonl", tmp_path / "second")
    assert [imported[key] for key in ("digest", "zxid", "znodes", "sessions")] == [
        exported[key] for key in ("digest", "zxid", "znodes", "sessions")
    ]
    again = served(zkstores, tmp_path / "second")
    assert_goes_on(again.port, raw.session_id, raw.password)
    assert read_tree(again.hosts) == before


def test_apache_and_the_server_imported_from_it_reply_alike(
    tmp_path: Path,
    apaches: list[ApacheServer],
    zkstores: list[ServerProcess],
    capsys: pytest.CaptureFixture[str],
) -> None:
    apache = ApacheServer(tmp_path / "apache")
    apaches.append(apache)
    apache.start()
    with RawClient(apache.port) as raw, connected(apache.hosts) as client:
        raw.handshake(40_000)
        fill(client, raw)
        # Otherwise it would expire during the scripts, and probably at a different step on each server.
        assert raw.call(request(99, Opcode.CLOSE_SESSION)).code == 0
    apache.kill()
    shutil.copytree(apache.data_dir, tmp_path / "copy")
    run("import", tmp_path / "copy", tmp_path / "zkstore" / "data")
    apache.start()
    config = tmp_path / "zkstore" / "zoo.cfg"
    [port] = free_ports(1)
    config.write_text(under_test.zoo_cfg(tmp_path / "zkstore" / "data", port, 100_000, SETTINGS))
    zkstore = ServerProcess(tmp_path / "zkstore" / "data", str(config))
    zkstores.append(zkstore)
    zkstore.port = port
    zkstore.start()
    pair = Pair({"Apache": ("127.0.0.1", apache.port), "zkstore": ("127.0.0.1", zkstore.port)})
    code = cli.compare(pair, range(1, 16), 60)
    assert code == 0, capsys.readouterr().out
