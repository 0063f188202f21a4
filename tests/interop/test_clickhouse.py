"""Real ClickHouse as a client. It is too large for CI: install it, and run this file with `-m long`."""

import json
import re
from collections.abc import Iterator
from contextlib import ExitStack, nullcontext, redirect_stdout, suppress
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.authority import Authority
from tests.interop.clickhouse import Engine, QueryError, debian_server, engine
from tests.interop.conftest import USUAL_FLAGS, StartServer
from tests.interop.ensemble import Ensemble
from tests.interop.processes import ServerProcess, run_zkstore
from tests.waiting import DEADLINE_MS, wait_until
from tools.keeper.copy_tree import main as copy_keeper
from zkstore.client import OPEN_ACL, connect_blocking, digest_acl
from zkstore.model.stat import Stat, wrap32
from zkstore.protocol.keeper import Feature

pytestmark = pytest.mark.thorough

MAP = "CREATE TABLE map (k UInt64, v String) ENGINE = KeeperMap('/map') PRIMARY KEY k"
REPLICATED = "CREATE TABLE replicated (k UInt64) ENGINE = ReplicatedMergeTree('/tables/replicated', 'one') ORDER BY k"
# The engine polls so rarely that only a watch can show it a change. With this setting, it connects before it has chosen
# its UUID. Its first insert then checks a znode that it never created, and it ends its session.
SHARED_COLLECTIONS = (
    "<named_collections_storage><type>zookeeper</type><path>/collections</path>"
    "<update_timeout_ms>3600000</update_timeout_ms></named_collections_storage>"
)
XID_SIZES = pytest.mark.parametrize("use_xid_64", ["false", "true"])


@pytest.fixture
def ensemble(tmp_path: Path) -> Iterator[Ensemble]:
    ensemble = Ensemble(tmp_path, "--session-timeout-ms-max", str(DEADLINE_MS))
    try:
        ensemble.start()
        yield ensemble
    finally:
        for server in ensemble.servers.values():
            server.close()


def flags_logged(clickhouse: Engine, state: str) -> set[str]:
    return set(re.findall(rf"Keeper feature flag (\w+): {state}", clickhouse.log()))


def sessions_opened(clickhouse: Engine) -> int:
    return clickhouse.log().count("Connected to ZooKeeper")


def port_in_use(clickhouse: Engine) -> int:
    return int(re.findall(r"Connected to ZooKeeper at [\d.]+:(\d+)", clickhouse.log())[-1])


def fill(clickhouse: Engine) -> None:
    for query in (MAP, "INSERT INTO map SELECT number, 'old' FROM numbers(300)", REPLICATED):
        clickhouse.query(query)


def update_and_drop(clickhouse: Engine, hosts: str) -> None:
    """Change and drop what `fill` has made, and check that its znodes are gone."""
    clickhouse.query("ALTER TABLE map UPDATE v = 'new' WHERE k < 100")
    clickhouse.query("DELETE FROM map WHERE k >= 250")
    assert clickhouse.query("SELECT count(), countIf(v = 'new') FROM map") == "250\t100"
    assert clickhouse.query("SELECT v FROM map WHERE k IN (1, 101, 251) ORDER BY k") == "new\nold"
    assert clickhouse.query("SELECT total_replicas FROM system.replicas") == "1"
    clickhouse.query("DROP TABLE map SYNC")
    clickhouse.query("DROP TABLE replicated SYNC")
    with connect_blocking(hosts) as client:
        client.sync()
        assert client.children_of(["/maps", "/tables"]) == [[], []]


def copy_tree(hosts: str, directory: Path, *flags: str) -> Path:
    """Run the tool for a move from Keeper, and return the file that it has written."""
    with (directory / "tree.jsonl").open("w") as out, redirect_stdout(out):
        copy_keeper([hosts, *flags])
    return directory / "tree.jsonl"


def test_a_copy_keeps_data_and_acls_and_counters(
    server: ServerProcess, start_server: StartServer, tmp_path: Path
) -> None:
    acl = (*digest_acl("ch", "secret"), *OPEN_ACL)
    with connect_blocking(server.hosts) as old:
        old.create("/table/metadata", b"\xff", acl=acl, makepath=True)
        old.set_acl("/", acl)
        for _ in range(6):
            old.delete(old.create("/table/block-", sequential=True))
        stat = old.set("/table/metadata", b"\xfe")
        tree = copy_tree(server.hosts, tmp_path)
    assert run_zkstore("import", str(tree), str(tmp_path / "new")).returncode == 0
    with connect_blocking(start_server(*USUAL_FLAGS, data_dir=tmp_path / "new").hosts) as new:
        assert new.children_with_data("/table") == {"metadata": (b"\xfe", stat)}
        assert new.get_acl("/table/metadata")[0] == new.get_acl("/")[0] == acl
        assert new.create("/table/block-", sequential=True) == "/table/block-0000000007"


def test_a_copy_fails_while_a_replica_is_active(server: ServerProcess, tmp_path: Path) -> None:
    with connect_blocking(server.hosts) as replica:
        replica.create("/table/is_active", ephemeral=True, makepath=True)
        with pytest.raises(SystemExit, match="owns /table/is_active"):
            copy_tree(server.hosts, tmp_path)


def test_a_copy_of_closed_znodes_needs_the_identity(server: ServerProcess, tmp_path: Path) -> None:
    with connect_blocking(server.hosts) as client:
        client.create("/closed", acl=digest_acl("user", "password"))
    with pytest.raises(SystemExit, match=r"incomplete.*/closed"):
        copy_tree(server.hosts, tmp_path)
    (identity := tmp_path / "identity").write_text("user:password\n")
    assert '"/closed"' in copy_tree(server.hosts, tmp_path, f"--identity-file={identity}").read_text()


def copy_imitation(monkeypatch: pytest.MonkeyPatch, *counters: int) -> None:
    """Run the program on znodes that are named after their counters. As in Keeper, they show no ACL."""
    keeper = SimpleNamespace(
        children=lambda _: list(map(str, counters)),
        get=lambda path: (b"", Stat(1, 1, 0, 0, 0, wrap32(2 * int(path[1:] or 0)), 0, 0, 0, 0, 2)),
        get_acl=lambda _: ((), None),
        create=lambda path, **_: path + path.split("/")[1].zfill(10),
        delete=lambda _: None,
    )
    monkeypatch.setattr("tools.keeper.copy_tree.connect_blocking", lambda _, auth: nullcontext(keeper))
    copy_keeper(["keeper"])


def test_a_copy_takes_keepers_open_znodes_and_every_counter_that_fits(
    start_server: StartServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    counters = 7, 700_000_000, 1_500_000_000, 2**31 - 2
    copy_imitation(monkeypatch, *counters)
    (tmp_path / "tree.jsonl").write_text(capsys.readouterr().out)
    assert run_zkstore("import", str(tmp_path / "tree.jsonl"), str(tmp_path / "new")).returncode == 0
    with connect_blocking(start_server(*USUAL_FLAGS, data_dir=tmp_path / "new").hosts) as new:
        assert tuple(int(new.create(f"/{each}/n", sequential=True)[-10:]) for each in counters) == counters
        assert new.get_acl("/7")[0] == OPEN_ACL
    with pytest.raises(SystemExit, match="The counter of /2147483648"):
        copy_imitation(monkeypatch, 2**31)


@pytest.mark.long
@XID_SIZES
def test_clickhouse_enables_every_flag_and_keeps_its_session(
    server: ServerProcess, tmp_path: Path, use_xid_64: str
) -> None:
    with engine(tmp_path / "clickhouse", server.hosts, use_xid_64=use_xid_64) as clickhouse:
        fill(clickhouse)
        assert clickhouse.query("SELECT generateSerialID('ids') FROM numbers(2)") == "0\n1"
        with pytest.raises(QueryError, match="Bad arguments"):
            clickhouse.query("INSERT INTO map SELECT 1000 + number, repeat('x', 600000) FROM numbers(2)")
        update_and_drop(clickhouse, server.hosts)
        assert flags_logged(clickhouse, "enabled") == {feature.name for feature in Feature}
        assert sessions_opened(clickhouse) == 1


@pytest.mark.long
@XID_SIZES
def test_clickhouse_reads_a_large_table_in_one_request(server: ServerProcess, tmp_path: Path, use_xid_64: str) -> None:
    with engine(tmp_path / "clickhouse", server.hosts, use_xid_64=use_xid_64) as clickhouse:
        clickhouse.query(MAP)
        for first in range(0, 40_000, 500):
            clickhouse.query(f"INSERT INTO map SELECT number, repeat('x', 1000) FROM numbers({first}, 500)")
        assert clickhouse.query("SELECT sum(length(v)) FROM map SETTINGS max_threads = 1") == "40000000"
        clickhouse.query("DROP TABLE map SYNC")
        assert sessions_opened(clickhouse) == 1


@pytest.mark.long
@XID_SIZES
@pytest.mark.parametrize("victim", ["its server", "the leader"])
def test_clickhouse_goes_on_when_a_server_is_killed(
    ensemble: Ensemble, tmp_path: Path, use_xid_64: str, victim: str
) -> None:
    leader, followers = ensemble.servers[ensemble.leader()], [ensemble.servers[n] for n in ensemble.followers()]
    hosts = ",".join(server.hosts for server in followers)
    with engine(tmp_path / "clickhouse", hosts, use_xid_64=use_xid_64) as clickhouse:
        fill(clickhouse)
        (own,) = (server for server in followers if server.port == port_in_use(clickhouse))
        (own if victim == "its server" else leader).kill()

        def has_new_session() -> bool:
            with suppress(QueryError):
                return clickhouse.query("SELECT count() FROM map") == "300" and sessions_opened(clickhouse) > 1
            return False

        if victim == "its server":
            wait_until(has_new_session)
        update_and_drop(clickhouse, ensemble.hosts)
        fill(clickhouse)
        assert (sessions_opened(clickhouse) == 1) is (victim == "the leader")
        assert not flags_logged(clickhouse, "disabled") & Feature.__members__.keys()


@pytest.mark.long
@XID_SIZES
def test_clickhouse_gets_watch_events_below_a_root_and_with_an_identity(
    server: ServerProcess, tmp_path: Path, use_xid_64: str
) -> None:
    with connect_blocking(server.hosts) as client:
        client.create("/root")
    settings = {"use_xid_64": use_xid_64, "root": "/root", "identity": "ch:secret"}
    with ExitStack() as engines:
        one = engines.enter_context(engine(tmp_path / "one", server.hosts, SHARED_COLLECTIONS, **settings))
        # All engines have the same server UUID. Two that start at once both try to create its znode, and one fails.
        assert one.query("SELECT name FROM system.named_collections") == ""
        two = engines.enter_context(engine(tmp_path / "two", server.hosts, SHARED_COLLECTIONS, **settings))
        assert two.query("SELECT name FROM system.named_collections") == ""
        one.query("CREATE NAMED COLLECTION shared AS a = 1")
        wait_until(lambda: two.query("SELECT name FROM system.named_collections") == "shared")
        assert "MULTI_READ" in flags_logged(two, "enabled")


@pytest.mark.long
def test_clickhouse_commits_and_rolls_back_transactions(server: ServerProcess, tmp_path: Path) -> None:
    """Their log is read with listWithStatAndData, alone and in a multiRead."""
    allowed = "<allow_experimental_transactions>1</allow_experimental_transactions>"
    with engine(tmp_path / "clickhouse", server.hosts, allowed, use_xid_64="true") as clickhouse:
        clickhouse.query("CREATE TABLE plain (k UInt64) ENGINE = MergeTree ORDER BY k")
        for number, end in enumerate(("COMMIT", "ROLLBACK", "COMMIT")):
            for query in ("BEGIN TRANSACTION", f"INSERT INTO plain SETTINGS async_insert = 0 VALUES ({number})", end):
                clickhouse.query(query)
        assert clickhouse.query("SELECT k FROM plain ORDER BY k") == "0\n2"


@pytest.mark.long
def test_clickhouse_has_long_xids_over_tls(start_server: StartServer, tmp_path: Path) -> None:
    authority = Authority(tmp_path / "tls")
    files = ["--tls-certificate-file", str(authority.server_file), "--tls-ca-file", str(authority.ca_file)]
    server = start_server(*USUAL_FLAGS, *files, "--port-unification", "true", "--tls-client-auth", "none")
    trust = f"<openSSL><client><caConfig>{authority.ca_file}</caConfig></client></openSSL>"
    with engine(tmp_path / "clickhouse", f"secure://{server.hosts}", trust, use_xid_64="true") as clickhouse:
        fill(clickhouse)
        update_and_drop(clickhouse, server.hosts)


@pytest.mark.long
@XID_SIZES
def test_clickhouse_does_without_compression(server: ServerProcess, tmp_path: Path, use_xid_64: str) -> None:
    with engine(tmp_path / "clickhouse", server.hosts, use_xid_64=use_xid_64, use_compression="true") as clickhouse:
        fill(clickhouse)
        update_and_drop(clickhouse, server.hosts)
    assert server.logged("use_compression")


@pytest.mark.long
def test_both_sides_say_that_trace_contexts_are_declined(server: ServerProcess, tmp_path: Path) -> None:
    """The shared collections make the engine connect as it starts."""
    with engine(
        tmp_path / "clickhouse", server.hosts, SHARED_COLLECTIONS, pass_opentelemetry_tracing_context="true"
    ) as clickhouse:
        wait_until(lambda: "Unexpected protocol version with opentelemetry tracing" in clickhouse.log())
        wait_until(lambda: server.logged("pass_opentelemetry_tracing_context"))


@pytest.mark.long
def test_clickhouse_goes_on_in_a_copied_tree_that_has_keepers_own_znodes(
    server: ServerProcess, start_server: StartServer, tmp_path: Path
) -> None:
    with engine(tmp_path / "clickhouse", server.hosts) as clickhouse:
        fill(clickhouse)
    tree = copy_tree(server.hosts, tmp_path)
    with tree.open("a") as out:  # The flags are all set, so they promise more than zkstore has.
        for line in ({"path": "/keeper"}, {"path": "/keeper/feature_flags", "data_base64": "//8="}):
            print(json.dumps(line), file=out)
    assert run_zkstore("import", str(tree), str(tmp_path / "new")).returncode == 0
    new = start_server(*USUAL_FLAGS, data_dir=tmp_path / "new")
    with engine(tmp_path / "clickhouse", new.hosts) as clickhouse:
        clickhouse.query("INSERT INTO map VALUES (300, 'added')")
        update_and_drop(clickhouse, new.hosts)
        assert flags_logged(clickhouse, "enabled") == {feature.name for feature in Feature}
        assert sessions_opened(clickhouse) == 1


@pytest.mark.long
def test_debians_servers_replicate_inserts_and_merges(server: ServerProcess, tmp_path: Path) -> None:
    with debian_server(tmp_path / "one", server.hosts) as one, debian_server(tmp_path / "two", server.hosts) as two:
        one.query(REPLICATED)
        two.query(REPLICATED.replace("'one'", "'two'"))
        for number in range(10):
            for replica in (one, two):  # The second insert is dropped as a duplicate.
                replica.query(f"INSERT INTO replicated VALUES ({number})")
        two.query("INSERT INTO replicated VALUES (55)")
        for replica in (one, two):
            replica.query("SYSTEM SYNC REPLICA replicated")
            assert replica.query("SELECT count(), sum(k) FROM replicated") == "11\t100"
        parts = "SELECT max(level) > 0 FROM system.parts WHERE active"
        wait_until(lambda: one.query(parts) == two.query(parts) == "1")
        for replica in (one, two):
            replica.query("DROP TABLE replicated")
    with connect_blocking(server.hosts) as client:
        assert client.children("/tables") == []
