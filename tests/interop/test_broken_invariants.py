"""A server that finds an invariant broken: it ends, says why in one line, and leaves the evidence behind."""

import json
import re
import shutil
from collections.abc import Iterator
from pathlib import Path
from zlib import crc32

import pytest

from tests.interop.conftest import StartServer
from tests.interop.ensemble import Ensemble
from tests.interop.processes import ServerProcess, run_zkstore
from tools.harness.raw_client import RawClient, create, get_data
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.store import Store

pytestmark = pytest.mark.interop

LAST_WORDS = re.compile(
    r"(?P<invariant>I\d+) is broken at zxid (?P<zxid>0x[0-9a-f]+): (?P<text>.*)\. "
    r"This server stops; the evidence is in (?P<path>\S+), and in the log in (?P<root>\S+)"
)


@pytest.fixture
def ensemble(tmp_path: Path) -> Iterator[Ensemble]:
    ensemble = Ensemble(tmp_path)
    ensemble.start()
    yield ensemble
    for server in ensemble.servers.values():
        server.close()


def exit_message(server: ServerProcess) -> re.Match[str]:
    """Return the log line that says why a server exited."""
    [line] = [record["message"] for record in server.log_records() if record["level"] == "critical"]
    assert "Traceback" not in server.log_text()
    found = LAST_WORDS.fullmatch(line)
    assert found is not None, line
    return found


def corrupt(directory: Path, path: bytes, old: bytes, new: bytes) -> None:
    """Change a znode's data in a stopped server's checkpoint, and keep the checkpoint valid."""
    (directory / "clean").unlink()  # It names the digest, too.
    store = Store.open(directory)
    loaded = store.checkpoint.load()
    assert loaded is not None
    tree, mark = loaded
    record = tree.records[path]
    changed = record.replace(old, new)
    assert changed != record
    digest = mark.digest - crc32(record, crc32(path)) + crc32(changed, crc32(path))
    store.checkpoint.begin()
    store.checkpoint.put([(path, changed)])
    store.checkpoint.finish(mark._replace(digest=digest), dict(tree.sessions))
    store.recover()
    store.close()


@pytest.mark.heavy
def test_a_member_whose_tree_differs_from_its_leaders_ends_and_the_others_go_on(ensemble: Ensemble) -> None:
    with RawClient(ensemble.servers[ensemble.leader()].port) as client:
        client.handshake()
        assert client.call(create(1, b"/a", b"right")).code == 0
    for server in ensemble.servers.values():
        assert server.stop() == 0
    wrong = ensemble.servers[1]
    corrupt(wrong.data_dir, b"/a", b"right", b"wrong")
    ensemble.start()
    with RawClient(ensemble.servers[ensemble.leader()].port) as client:
        client.handshake()
        assert client.call(create(1, b"/b")).code == 0
        assert wrong.wait() == 1
        assert client.call(create(2, b"/c")).code == 0
    told = exit_message(wrong)
    assert told["invariant"] == "I15"
    evidence = Path(told["path"])
    assert evidence.parent == Path(told["root"]) == wrong.data_dir
    facts = json.loads((evidence / "facts.json").read_text())
    assert (facts["invariant"], facts["zxid"], facts["text"]) == ("I15", told["zxid"], told["text"])
    assert facts["server_id"] == 1
    assert len(facts["members"]) == 3
    # The tree that was in memory, beside those of servers that are right.
    assert run_zkstore("inspect", str(evidence), "get", "/a").stdout == "wrong\n"
    differences = run_zkstore("diff", str(evidence), str(ensemble.servers[3].data_dir))
    assert "/a" in differences.stdout


def test_a_standalone_server_exits_too_and_restarts_do_not_fill_the_disk(start_server: StartServer) -> None:
    server = start_server()
    with RawClient(server.port) as client:
        client.handshake()
        assert client.call(create(1, b"/a", b"kept")).code == 0
    assert server.stop() == 0
    store = Store.open(server.data_dir)
    store.log.set_epochs(Epochs(accepted=2, current=7))
    store.recover()
    store.close()
    server.launch()
    assert server.wait() == 1
    told = exit_message(server)
    assert (told["invariant"], told["text"]) == ("I2", "epoch 7 is adopted, but only 2 promised")
    assert run_zkstore("inspect", told["path"], "get", "/a").stdout == "kept\n"
    facts = json.loads((Path(told["path"]) / "facts.json").read_text())
    assert (facts["promised_epoch"], facts["adopted_epoch"], facts["committed"]) == (2, 7, facts["logged"])
    for _ in range(4):
        server.launch()
        assert server.wait() == 1
    assert len(list(server.data_dir.glob("broken-*"))) == 3
    assert server.logged("I2 is broken", "broken-* holds 3 earlier crash dumps; remove those you do not need")
    store = Store.open(server.data_dir)
    store.log.set_epochs(Epochs(accepted=7, current=7))
    store.recover()
    store.close()
    server.start()
    with RawClient(server.port) as client:
        client.handshake()
        assert client.call(get_data(1, b"/a")).code == 0
        assert client.call(create(2, b"/meanwhile", b"kept")).code == 0
    for dump in server.data_dir.glob("broken-*"):  # The log and the alert advise this.
        shutil.rmtree(dump)
    server.kill()
    server.start()
    with RawClient(server.port) as client:
        client.handshake()
        assert [client.call(get_data(1, path)).code for path in (b"/a", b"/meanwhile")] == [0, 0]
