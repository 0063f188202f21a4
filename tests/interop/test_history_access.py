"""Values that were once readable, and are now protected or deleted, stay hidden in history.

The tests look for them with the shell, backups, the client library and raw requests: on every server of an ensemble,
after restarts, and after a restore.
"""

import secrets
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

import msgpack
import pytest
import trio
from kazoo.client import KazooClient
from kazoo.security import make_digest_acl

from tests.interop.conftest import Connect, StartServer
from tests.interop.ensemble import Ensemble
from tests.interop.processes import run_zkstore
from tests.waiting import wait_until
from tools.harness.raw_client import RawClient, request
from zkstore.client import History
from zkstore.client import connect as connect_to
from zkstore.errors import AuthRequiredError, NoAuthError, NoNodeError
from zkstore.model.acl import digest_id
from zkstore.offline.inspection.source import open_source
from zkstore.protocol.history import HISTORY, HistoryRequest, Kind
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import PathRequest

pytestmark = pytest.mark.thorough

SUPER = f"super:{secrets.token_hex(8)}"
FLAGS = ("--history-enabled", "true", "--super-digest", digest_id(SUPER.encode()))
LEAKED = "leaked-password"


def leak(kazoo: KazooClient) -> int:
    """Write secrets with open ACLs, and return the zxid."""
    for path in ("/closed", "/gone", "/again", "/parent", "/parent/secret-name"):
        kazoo.create(path, LEAKED.encode())
    then: int = kazoo.get("/parent/secret-name")[1].czxid
    return then


def hide(kazoo: KazooClient) -> None:
    """Protect, delete or overwrite the secrets."""
    kazoo.add_auth("digest", "me:mine")
    for path in ("/closed", "/parent"):
        kazoo.set_acls(path, [make_digest_acl("me", "mine", all=True)])
    kazoo.delete("/gone")
    kazoo.delete("/again")
    kazoo.create("/again", b"harmless")


def assert_hidden(hosts: str, port: int, then: int, directory: Path) -> None:
    """Assert that a client without permissions finds none of the secrets."""
    at = hex(then)
    paths = ("/closed", "/gone", "/again", "/parent")
    lines = [f"{verb} {path} --at {at}" for verb in ("get", "stat", "ls") for path in paths]
    shell = run_zkstore("shell", "-server", hosts, given="\n".join([*lines, f"ls / --at {at}", ""]))
    assert [line for line in shell.stdout.splitlines() if line and "WATCHE" not in line.upper()] == [
        "[closed, parent, zookeeper]"
    ]
    assert "Traceback" not in shell.stderr
    assert shell.stderr.count("Insufficient permission") == 6
    assert shell.stderr.count("shown to the user super only") == 6
    backup = run_zkstore("backup", "--auth=digest:stranger:pw", "--at", at, hosts, str(directory / "no.zkb"))
    assert (backup.returncode, (directory / "no.zkb").exists()) == (1, False)
    for text in (shell.stderr, backup.stderr):
        assert LEAKED not in text and "secret-name" not in text and "Traceback" not in text
    with RawClient(port) as client:
        client.handshake()
        replies = []
        for xid, after in enumerate((None, b"/", b"/closed", b"/parent", b"/parent/secret-name", b"/zookeeper"), 1):
            reply = client.call(request(xid, HISTORY, HistoryRequest(Kind.SLICE, then, after=after).encode()))
            replies.append((reply.code, reply.body))
        assert set(replies) == {(NoAuthError.code, msgpack.packb("/"))}
        for xid, after_zxid in ((9, 0), (10, then)):  # a restored server knows nothing of what came before the backup
            reply = client.call(request(xid, HISTORY, HistoryRequest(Kind.EVENTS, after_zxid).encode()))
            assert reply.code == 0 or after_zxid == 0
            assert b"secret-name" not in reply.body and b"/gone" not in reply.body


def test_what_was_closed_or_deleted_stays_hidden_also_after_a_restart(
    start_server: StartServer, connect: Connect, tmp_path: Path
) -> None:
    server = start_server("--tick-ms", "500", *FLAGS)
    kazoo = connect(server)
    then = leak(kazoo)
    hide(kazoo)
    assert_hidden(server.hosts, server.port, then, tmp_path)
    server.kill()
    server.start()
    assert_hidden(server.hosts, server.port, then, tmp_path)


def test_what_is_closed_after_a_restore_is_hidden_as_of_the_backup_too(
    start_server: StartServer, connect: Connect, tmp_path: Path
) -> None:
    first = start_server("--tick-ms", "500", *FLAGS)
    kazoo = connect(first)
    then = leak(kazoo)
    hide(kazoo)
    file, restored = tmp_path / "open.zkb", tmp_path / "restored"
    for arguments in (
        ("backup", "--at", hex(then), "--auth", f"digest:{SUPER}", first.hosts, str(file)),
        ("restore", str(file), str(restored)),
    ):
        done = run_zkstore(*arguments)
        assert done.returncode == 0, done.stderr
    server = start_server("--tick-ms", "500", *FLAGS, data_dir=restored)
    kazoo = connect(server)
    # An epoch begins with a checkpoint, and history begins there.
    wait_until(lambda: server.logged("checkpoint at zxid"))
    kazoo.get("/")
    then = kazoo.last_zxid
    hide(kazoo)
    assert_hidden(server.hosts, server.port, then, tmp_path)
    told = run_zkstore("shell", "-server", server.hosts, "--auth", f"digest:{SUPER}", "get", "/gone", "--at", hex(then))
    assert told.stdout == f"{LEAKED}\n"


@pytest.fixture
def ensemble(tmp_path: Path) -> Iterator[Ensemble]:
    ensemble = Ensemble(tmp_path, *FLAGS)
    ensemble.start()
    yield ensemble
    for server in ensemble.servers.values():
        server.close()


@pytest.mark.heavy
def test_every_server_of_an_ensemble_hides_it(ensemble: Ensemble, connect: Connect, tmp_path: Path) -> None:
    kazoo = connect(ensemble.servers[1])
    then = leak(kazoo)
    hide(kazoo)
    for server in ensemble.servers.values():
        with RawClient(server.port) as client:
            client.handshake()
            client.call(request(1, Opcode.SYNC, PathRequest(b"/").encode()))
        assert_hidden(server.hosts, server.port, then, tmp_path)


def test_where_no_acls_are_checked_passwords_and_the_log_are_still_for_super_alone(
    start_server: StartServer, connect: Connect, tmp_path: Path
) -> None:
    server = start_server("--tick-ms", "500", "--skip-acl", "yes", *FLAGS)
    kazoo = connect(server)
    then = leak(kazoo)
    hide(kazoo)
    with RawClient(server.port) as client:
        client.handshake()
        for xid, after in enumerate((0, then), 1):
            reply = client.call(request(xid, HISTORY, HistoryRequest(Kind.SEGMENTS, after).encode()))
            assert (reply.code, reply.body) == (NoAuthError.code, msgpack.packb("/"))
        found = client.call(request(3, HISTORY, HistoryRequest(Kind.SLICE).encode()))
        assert found.code == 0
        assert client.password not in found.body
        gone = client.call(request(4, HISTORY, HistoryRequest(Kind.GET, then, b"/gone").encode()))
        assert gone.code == NoNodeError.code
    file = tmp_path / "now.zkb"
    refused = run_zkstore("backup", "--auth=digest:stranger:pw", "--history", server.hosts, str(file))
    assert (refused.returncode, file.exists()) == (1, False)
    assert "history contains session passwords, so only the user super may copy it" in refused.stderr
    made = run_zkstore("backup", "--auth=digest:stranger:pw", server.hosts, str(file))
    assert made.returncode == 0, made.stderr
    with open_source(file) as backup, open_source(server.data_dir) as there:
        known = {session.password for session in there.view(backup.view().zxid).sessions.values()}
        assert known
        assert known.isdisjoint(session.password for session in backup.view().sessions.values())


def test_queries_without_a_required_identity_fail_with_a_clear_message(
    start_server: StartServer, tmp_path: Path
) -> None:
    server = start_server("--tick-ms", "500", "--enforce-auth", "true", "--enforce-auth-schemes", "digest", *FLAGS)
    sentence = "Session closed because client failed to authenticate"
    asked = ("-server", server.hosts)
    for arguments in (
        ("shell", *asked, "get", "/", "--at", "1"),
        ("shell", *asked, "ls", "/", "--at", "1h ago"),
        ("shell", *asked, "watch", "-R", "/", "--from", "1"),
    ):
        done = run_zkstore(*arguments)
        assert (done.returncode, done.stdout) == (1, "")
        assert done.stderr.startswith(f"KeeperErrorCode = {sentence} for /: clients have to log in there. Log in with")
    twice = f"{server.hosts},{server.hosts}"  # With a single address, the command would log in as the server's owner.
    backup = run_zkstore("backup", twice, str(tmp_path / "no.zkb"))
    assert backup.returncode == 1
    assert backup.stderr.startswith(f"zkstore backup: {twice}: {sentence}: clients have to log in there.")

    async def ask(question: Callable[[History], Awaitable[object]]) -> None:
        # Each query needs its own client, because the server disconnects after the refusal.
        async with connect_to(server.hosts) as client:
            with pytest.raises(AuthRequiredError, match=sentence):
                await question(client.history)

    trio.run(ask, lambda history: history.facts())
    trio.run(ask, lambda history: history.get_at("/", 1))
