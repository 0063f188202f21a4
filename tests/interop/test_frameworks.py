"""A Django application under real gunicorn and Celery workers, while the leader of three servers is killed."""

import os
import signal
import socket
import sqlite3
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from tests.waiting import DEADLINE_MS, DEADLINE_S, wait_until
from zkstore.client import connect_blocking
from zkstore.testing.servers import Ensemble

pytestmark = [pytest.mark.heavy, pytest.mark.interop]

AT_ONCE = 6
SEND_TASKS = """
import os, sys
from celery import Celery
app = Celery(broker="filesystem://")
app.conf.broker_transport_options = {"data_folder_in": "sent", "data_folder_out": "sent"}
for _ in sys.stdin:
    app.send_task("order")
    for name in os.listdir("sent"):  # A worker must not find a file that is half written.
        os.rename(f"sent/{name}", f"queue/{name}")
    print(flush=True)
"""


class Order(NamedTuple):
    number: int
    fence: int
    price: int
    pid: int
    session_id: int


@pytest.fixture(scope="module")
def ensemble(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ensemble]:
    with Ensemble(
        3, tmp_path_factory.mktemp("frameworks"), tick_ms=2000, session_timeout_ms_max=10 * DEADLINE_MS
    ) as it:
        yield it


class Shop:
    """The application's directory and its znodes."""

    def __init__(self, ensemble: Ensemble, directory: Path) -> None:
        self.ensemble = ensemble
        self.directory = directory
        ensemble.wait_until_serving(DEADLINE_S)
        with connect_blocking(ensemble.address, timeout_ms=DEADLINE_MS) as client:
            self.servers = ensemble.address + client.create("/shop-", sequential=True)
        with closing(sqlite3.connect(directory / "shop.db")) as database:
            database.execute("create table orders (number, fence, price, pid, session_id)")
        for name in ("queue", "sent"):
            (directory / name).mkdir()

    def orders(self) -> list[Order]:
        with closing(sqlite3.connect(self.directory / "shop.db", timeout=DEADLINE_S)) as database:
            return [Order(*row) for row in database.execute("select * from orders order by rowid")]

    def log(self) -> str:
        return (self.directory / "log").read_text()

    @contextmanager
    def running(self, *command: str, **options: Any) -> Iterator[None]:
        """Run workers, stop them by SIGTERM, and check what they did."""
        environ = os.environ | {
            "PYTHONPATH": str(Path(__file__).parent),
            "HOME": str(self.directory),
            "SERVERS": self.servers,
            "TIMEOUT_MS": str(10 * DEADLINE_MS),  # A session that is gone in a test was closed.
        }
        with (
            (self.directory / "log").open("w") as log,
            subprocess.Popen(
                command, cwd=self.directory, env=environ, stdout=log, stderr=log, start_new_session=True, **options
            ) as process,
        ):
            try:
                yield
                process.terminate()
                process.wait(DEADLINE_S)
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
        orders = self.orders()
        assert [order.number for order in orders] == list(range(len(orders)))
        assert [order.fence for order in orders] == sorted({order.fence for order in orders})
        sessions = {order.session_id for order in orders}
        assert len(sessions) == len({order.pid for order in orders})
        wait_until(lambda: sessions.isdisjoint(self.ensemble.leader(DEADLINE_S).sessions), self.log)

    def keep_ordering(self, order: Callable[[], None]) -> int:
        """Place orders from several threads, before and after the leader is killed. Return their number."""
        is_enough = threading.Event()

        def go_on() -> int:
            count = 0
            while not is_enough.is_set():
                order()
                count += 1
            return count

        def wait_for(condition: Callable[[list[Order]], bool]) -> None:
            wait_until(lambda: any(each.done() for each in buyers) or condition(self.orders()), self.log)

        with ThreadPoolExecutor(AT_ONCE) as pool:
            buyers = [pool.submit(go_on) for _ in range(AT_ONCE)]
            leader = self.ensemble.leader(DEADLINE_S)
            try:
                wait_for(lambda orders: len(orders) >= 20)
                leader.crash()
                with connect_blocking(self.servers, timeout_ms=DEADLINE_MS) as client:
                    client.setting("/price", int, default=0).open().set(7)
                wait_for(lambda orders: [each.price for each in orders[-20:]] == [7] * 20)
            finally:
                is_enough.set()
                if not leader.is_running:
                    leader.start(is_waiting=False)
            assert [each.exception() for each in buyers] == [None] * AT_ONCE, self.log()
            return sum(each.result() for each in buyers)

    def serve(self, command: Callable[[int], list[str]]) -> None:
        """`command` gets the descriptor of a socket that listens."""
        with socket.create_server(("127.0.0.1", 0)) as listener:

            def order() -> None:
                with closing(HTTPConnection(*listener.getsockname(), timeout=DEADLINE_S)) as connection:
                    connection.request("GET", "/order")
                    assert connection.getresponse().read() == b"ordered"

            with self.running(*command(listener.fileno()), pass_fds=[listener.fileno()]):
                assert self.keep_ordering(order) == len(self.orders())


@pytest.fixture
def shop(ensemble: Ensemble, tmp_path: Path) -> Shop:
    return Shop(ensemble, tmp_path)


def long(*values: str) -> Any:
    return pytest.param(*values, marks=pytest.mark.long)


@pytest.mark.parametrize(
    "options",
    [
        long("-k sync"),
        long("-k sync --preload"),
        long("-k gthread --threads 4"),
        "-k gthread --threads 4 --preload",
        "-k gevent",
        long("-k gevent --preload --config patch.py"),
    ],
)
def test_no_request_fails_under_gunicorn_and_no_two_hold_the_lock(shop: Shop, options: str) -> None:
    command = [sys.executable, "-m", "gunicorn", "django_shop:application", "-w2", "--timeout=0", *options.split()]
    # Django's own connections need the patch to come before its import.
    (shop.directory / "patch.py").write_text("import gevent.monkey\ngevent.monkey.patch_all()\n")
    shop.serve(lambda fd: [*command, f"--bind=fd://{fd}"])


@pytest.mark.parametrize("pool", ["prefork", long("gevent"), long("threads")])
def test_no_task_fails_in_celery_and_no_two_hold_the_lock(shop: Shop, pool: str) -> None:
    command = [sys.executable, "-m", "celery", "-A", "django_shop:app", "worker", f"--pool={pool}", "--concurrency=3"]
    sending, sent = threading.Lock(), 0
    pipes: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
    with subprocess.Popen([sys.executable, "-c", SEND_TASKS], cwd=shop.directory, **pipes) as sender:

        def order() -> None:
            nonlocal sent
            with sending:
                sender.stdin.write(b"\n")
                assert sender.stdout.readline() == b"\n"
                sent = number = sent + 1
            wait_until(lambda: len(shop.orders()) >= number or "raised" in shop.log(), shop.log)
            assert "raised" not in shop.log()

        with shop.running(*command, "--without-mingle", "--without-gossip", "--without-heartbeat"):
            assert shop.keep_ordering(order) == len(shop.orders())
