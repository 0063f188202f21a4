"""No example of the manual hangs under a fault, and none of its recipes raises while the session lives."""

import asyncio
import re
import runpy
import sys
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, redirect_stdout
from io import StringIO
from pathlib import Path
from typing import Any

import pytest

from tests.waiting import DEADLINE_S, until
from tools.harness.servers.under_test import CHECKOUT
from tools.keeper import copy_tree
from zkstore import manual
from zkstore.client import BarrierBrokenError, connect, connect_blocking
from zkstore.errors import ConnectionLossError, LockLostError, SessionLostError
from zkstore.testing.proxy import Proxy

pytestmark = [pytest.mark.long, pytest.mark.zk_sweep(timeout_s=DEADLINE_S)]

PAGES = {"readme": (CHECKOUT / "README.md").read_text()} | {topic: manual.page(topic) for topic in manual.TOPICS}
EXAMPLES = {
    f"{topic}/{name or number}": code
    for topic, page in PAGES.items()
    for number, (name, code) in enumerate(re.findall(r"(?ms)^```python\n(?:# (\S+\.py)\n)?(.*?)^```", page), 1)
    if "def test_" not in code and "Server(" not in code  # These have their own servers and faults.
}
NEEDS = {"basics/3": ["basics/2"], "basics/4": ["basics/2", "basics/3"], "basics/7": ["basics/2"]}
PLAIN_CALL = re.compile(
    r"(client|alice|stranger|worker)"
    r"\.(create|ensure_path|delete|set|get|get_acl|exists|children|add_watch|transaction)\("
)
Run = Callable[..., dict[str, Any]]


@pytest.fixture
def run(zk_proxy: Proxy, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    """Run an example as a file, through the proxy unless it gets an address, and return its globals."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)

    def write(name: str, address: str) -> str:
        file = tmp_path / Path(name).name
        file.write_text(EXAMPLES[name].replace("127.0.0.1:2181", address))
        return str(file)

    write("frameworks/coordination.py", zk_proxy.address)
    return lambda name, address=zk_proxy.address, **names: runpy.run_path(write(name, address), names, name)


@contextmanager
def documented_errors(proxy: Proxy) -> Iterator[None]:
    """Allow a lost connection in a plain call, and any loss after an expiry."""
    try:
        yield
    except* (ConnectionLossError, SessionLostError, LockLostError, BarrierBrokenError) as errors:
        for error in () if proxy.has_expired else errors.exceptions:
            frames = traceback.extract_tb(error.__traceback__)
            assert PLAIN_CALL.search(
                [each.line or "" for each in frames if Path(each.filename).parent == Path.cwd()][-1]
            )


@pytest.mark.parametrize("name", [name for name in EXAMPLES if not name.endswith(".py")])
def test_a_program_that_runs_alone_ends(zk_proxy: Proxy, run: Run, name: str) -> None:
    for earlier in NEEDS.get(name, ()):
        run(earlier, zk_proxy.direct)
    with documented_errors(zk_proxy):
        run(name)


@pytest.mark.parametrize(("first", "second"), [("web", "jobs"), ("jobs", "web")])
def test_two_applications_see_both_changes(zk_proxy: Proxy, run: Run, first: str, second: str) -> None:
    with ThreadPoolExecutor() as pool, connect_blocking(zk_proxy.direct) as client:
        other = pool.submit(run, f"sharing/{first}.py", zk_proxy.direct)
        with client.setting("/shop/limits", dict[str, int], default={}) as limits:
            next(filter(None, limits.changes()))
        assert run(f"sharing/{second}.py")["value"] == other.result()["value"] == {"jobs": 4, "visitors": 500}


def test_the_worker_sees_the_new_setting(zk_proxy: Proxy, run: Run) -> None:
    def on_print(line: str, flush: bool) -> None:
        if line == "threads: 8":
            sys.exit()
        with connect_blocking(zk_proxy.direct) as client, client.setting("/shop/threads", int, default=0) as threads:
            threads.set(8)

    with pytest.raises(SystemExit):
        run("readme/worker.py", print=on_print)


def test_the_service_writes_its_report(zk_proxy: Proxy, run: Run) -> None:
    async def serve() -> None:
        async def has_report() -> bool:
            if not await client.retry(client.exists, "/shop"):
                return False  # The service creates its chroot with its first write.
            return any(name.startswith("report-") for name in await client.retry(client.children, "/shop"))

        async with connect(zk_proxy.direct) as client, run("recipes/service.py")["lifespan"](None):
            await until(has_report)

    with documented_errors(zk_proxy):
        asyncio.run(serve())


def test_a_fastapi_worker_leads(zk_proxy: Proxy, run: Run) -> None:
    async def serve() -> None:
        service = run("frameworks/leader.py")["lifespan"](None)
        async with connect(zk_proxy.direct) as client, client.setting("/shop/leader", int, default=0) as pid, service:
            await until(lambda: pid.value)

    asyncio.run(serve())


@pytest.mark.parametrize(("name", "call"), [("web", "order(None)"), ("tasks", "restock()"), ("api", "list(stock())")])
def test_a_handler_of_a_framework_gives_its_lock_back(zk_proxy: Proxy, run: Run, name: str, call: str) -> None:
    with documented_errors(zk_proxy):
        assert eval(call, run(f"frameworks/{name}.py"))
    with connect_blocking(zk_proxy.direct) as client, client.lock("/shop/locks/stock") as held:
        assert held.fence


def test_a_copy_of_keeper_is_whole_unless_it_fails(zk_proxy: Proxy) -> None:
    with connect_blocking(zk_proxy.direct) as client:
        client.create("/a/b", makepath=True)
    try:
        with redirect_stdout(StringIO()) as out:
            copy_tree.main([zk_proxy.address])
    except SystemExit as error:
        cause = error.__context__
        assert isinstance(cause, ConnectionLossError | SessionLostError)
    else:
        assert re.findall(r'"path": "(.*?)"', out.getvalue()) == ["/", "/a", "/a/b"]
