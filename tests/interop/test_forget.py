"""`zkstore forget` erases a value on all servers of an ensemble, including those that were down or are new."""

import signal
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
import trio

from tests.interop.processes import ServerProcess
from tests.storage.secret_search import findings, holding
from tests.waiting import wait_until
from zkstore.cli.main import main
from zkstore.client import Client, connect
from zkstore.model import forget_requests
from zkstore.model.acl import digest_id
from zkstore.model.forget_requests import FORGOTTEN, ForgetReport
from zkstore.testing.servers import Ensemble

pytestmark = pytest.mark.heavy

SUPER = b"super:who may all"
SECRET = b"correct horse battery staple"
AUTH = ("--auth", f"digest:{SUPER.decode()}")


def ask[T](address: str, use: Callable[[Client], Awaitable[T]]) -> T:
    async def run() -> T:
        async with connect(address, auth=[("digest", SUPER)]) as client:
            return await use(client)

    return trio.run(run)


def ensemble_of_3(tmp_path: Path, **settings: object) -> Ensemble:
    return Ensemble(3, tmp_path / "data", super_digest=digest_id(SUPER), **settings)


async def leak(client: Client) -> None:
    """A secret is written, and then something else, among other writes."""
    await client.create("/app", b"")
    await client.create("/app/db", SECRET)
    for number in range(30):
        await client.create(f"/n{number}", b"something")
    await client.set("/app/db", b"clean")
    await client.create("/gone", SECRET[::-1])
    await client.delete("/gone")


async def value(client: Client) -> bytes | None:
    await client.sync()
    return (await client.get("/app/db"))[0]


async def reports(client: Client) -> list[ForgetReport]:
    """Return the reports of the only forget request."""
    (name,) = await client.children(FORGOTTEN.decode())
    order = f"{FORGOTTEN.decode()}/{name}"
    servers = await client.children(order)
    return [forget_requests.decode_report((await client.get(f"{order}/{server}"))[0]) for server in servers]


def forget(address: str, *more: str) -> int:
    return main(["forget", "/app/db", "-server", address, *AUTH, *more])


def test_all_servers_forget_and_stay_one_ensemble(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with ensemble_of_3(tmp_path) as ensemble:
        ask(ensemble.address, leak)
        root = tmp_path / "data"
        assert len({file.split("/")[0] for file in holding(root, SECRET)}) == 3
        assert forget(ensemble.followers()[0].address) == 0
        assert capsys.readouterr().out == "forgotten: 1 earlier version of /app/db, on server 1, 2, 3\n"
        assert holding(root, SECRET) == []
        assert holding(root, SECRET[::-1])
        ensemble.leader().crash()
        ensemble.leader()
        ask(ensemble.address, lambda client: client.create("/after", b""))
        ensemble.start()
        assert ask(ensemble.address, value) == b"clean"
        for server in ensemble.servers.values():
            server.stop()
            assert findings(server.data_dir) == []
        assert holding(root, SECRET) == []


def test_a_server_that_was_down_forgets_when_it_is_back(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with ensemble_of_3(tmp_path) as ensemble:
        ask(ensemble.address, leak)
        away = ensemble.followers()[0]
        away.crash()
        assert forget(ensemble.leader().address, "--timeout", "8000") == 1
        assert f"not yet: server {away.server_id}; it forgets by itself" in capsys.readouterr().out
        assert holding(away.data_dir, SECRET)
        away.start()
        wait_until(lambda: len(ask(away.address, reports)) == 3)
        assert holding(away.data_dir, SECRET) == []
        assert ask(away.address, value) == b"clean"
        away.stop()
        assert findings(away.data_dir) == []


def test_a_server_whose_log_ends_in_the_rewritten_part_gets_the_whole_tree_and_forgets(tmp_path: Path) -> None:
    with ensemble_of_3(tmp_path) as ensemble:
        ask(ensemble.address, lambda client: client.create("/app", b""))
        ask(ensemble.address, lambda client: client.create("/app/db", SECRET))
        away = ensemble.followers()[0]
        away.crash()
        ask(ensemble.address, lambda client: client.set("/app/db", b"clean"))
        assert forget(ensemble.leader().address, "--timeout", "5000") == 1
        away.start()
        wait_until(lambda: len(ask(away.address, reports)) == 3)
        assert holding(away.data_dir, SECRET) == []
        assert ask(away.address, value) == b"clean"
        away.stop()
        assert findings(away.data_dir) == []


@pytest.mark.parametrize("failpoint", ["snapshot.take.after_rename", "snapshot.remove.before_rename"])
def test_a_server_that_crashes_while_forgetting_continues_after_a_restart(tmp_path: Path, failpoint: str) -> None:
    flags = ("--super-digest", digest_id(SUPER), "--checkpoint-txns", "1000000")
    server = ServerProcess(tmp_path / "data", *flags)
    armed = ServerProcess(tmp_path / "data", *flags, environment={"ZKSTORE_FAILPOINTS": f"{failpoint}=crash"})
    try:
        server.start()
        ask(server.hosts, leak)
        server.stop()
        armed.start()
        assert forget(armed.hosts, "--timeout", "5000") == 1
        assert armed.wait() == -signal.SIGKILL
        server.start()
        wait_until(lambda: ask(server.hosts, reports))
        assert ask(server.hosts, reports) == [ForgetReport(versions=1, is_alone=True)]
        assert ask(server.hosts, value) == b"clean"
        server.stop()
    finally:
        server.close()
        armed.close()
    assert holding(tmp_path / "data", SECRET) == []
    assert findings(tmp_path / "data") == []
