"""The shell's `locks` and `services`, against a real server."""

import json
import logging
import subprocess
import sys
from collections.abc import Iterator

import pytest

from zkstore.cli.shell import program, repl
from zkstore.cli.shell.shell import Settings
from zkstore.client import Acl, connect_blocking
from zkstore.testing.servers import Server

CLOSED = (Acl(31, "ip", "192.0.2.1"),)
INSTANCE = b'{"name": "api", "id": "a", "address": "::1", "port": 80, "payload": {"zone": "a", "load": NaN}}'


@pytest.fixture(scope="module")
def address() -> Iterator[str]:
    with Server() as server, connect_blocking(server.address) as client:
        for path in ("/app/lock", "/app/sem", "/app/sem-__lock__", "/app/api"):
            client.ensure_path(path)
        client.create("/app/closed", acl=CLOSED)
        client.create("/app/lock/a__lock__", b"secret", acl=CLOSED, ephemeral=True, sequential=True)
        for _ in range(21):
            client.create("/app/lock/b__lock__", b"\x1b[2J\nb", ephemeral=True, sequential=True)
        client.create(f"/app/sem/{'a' * 32}", b"holder", ephemeral=True)
        client.create("/app/sem-__lock__/a__lock__", b"waiter", ephemeral=True, sequential=True)
        client.create("/app/api/a", INSTANCE, ephemeral=True)
        logging.disable()  # the server runs in this process
        yield server.address
        logging.disable(logging.NOTSET)


def test_locks_shows_the_wait_queue_with_names_as_text(address: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert program.main(["-server", address, "locks"]) == 0
    out, err = capsys.readouterr()
    lines = out.splitlines()
    assert lines[0] == "/app/lock: lock or election (zkstore or kazoo); 1 holds, 21 wait"
    assert lines[2].startswith("  holds  (no permission)") and "secret" not in out
    assert lines[3].startswith(r"  waits  \x1b[2J\nb ")
    assert lines[22] == "  and 2 more; --all shows them"
    assert "1 znode that you may not read, such as /app/closed" in err


def test_a_semaphore_is_complete_although_its_waiters_are_stored_beside_the_path(
    address: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert program.main(["-server", f"{address}/app", "--json", "locks", "/sem"]) == 0
    [found] = json.loads(capsys.readouterr().out)["locks"]
    states = [(each["name"], each["state"]) for each in found["contenders"]]
    assert (found["path"], states) == ("/sem", [("holder", "holds"), ("waiter", "waits")])


@pytest.mark.parametrize("parent", ["/locks", "/leases"])
def test_a_top_level_znode_may_be_named_like_a_part_of_a_semaphore(parent, capsys) -> None:
    with Server() as server, connect_blocking(server.address) as client:
        client.ensure_path(f"{parent}/job")
        client.create(f"{parent}/job/a__lock__", ephemeral=True, sequential=True)
        assert program.main(["-server", server.address, "--json", "locks"]) == 0
    assert [each["path"] for each in json.loads(capsys.readouterr().out)["locks"]] == [f"{parent}/job"]


def test_services_prints_valid_json(address: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert program.main(["-server", address, "--json", "services"]) == 0
    [service] = json.loads(capsys.readouterr().out)["services"]
    [instance] = service["instances"]
    assert (instance["host"], instance["port"], instance["metadata"]) == ("::1", 80, {"zone": "a", "load": None})


@pytest.mark.parametrize(
    ("command", "status", "said"),
    [
        ("locks --limit 2", 0, "stopped after 2 znodes"),
        ("locks /app/api", 0, "No locks are in use at or below /app/api"),
        ("locks --limit 0", 2, "greater than zero"),
        ("services /nowhere", 1, "Node does not exist: /nowhere"),
        ("leaders", 2, "did you mean locks?"),
    ],
)
def test_it_says_why_it_shows_nothing(
    address: str, capsys: pytest.CaptureFixture[str], command: str, status: int, said: str
) -> None:
    assert program.main(["-server", address, *command.split()]) == status
    out, err = capsys.readouterr()
    assert not out and said in err


def test_the_commands_load_no_event_loop() -> None:
    code = "import sys, zkstore.cli.shell.recipes, zkstore.client.recipes.service_formats; print(*sys.modules)"
    modules = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout.split()
    assert not {"anyio", "trio", "asyncio"} & set(modules)


def test_a_shell_that_was_suspended_does_not_warn_of_its_event_loop(monkeypatch: pytest.MonkeyPatch) -> None:
    logger, levels = logging.getLogger("zkstore.client"), []

    async def converse(*_: object) -> int:
        levels.append(logger.level)
        return 0

    monkeypatch.setattr(repl, "_dispatch", converse)
    before = logger.level
    repl.run(Settings(servers="", timeout_ms=1, read_only=False, wait=False, as_json=False), ["help"])
    assert (levels, logger.level) == ([logging.ERROR], before)
