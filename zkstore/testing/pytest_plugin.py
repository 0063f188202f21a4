"""pytest fixtures for a server, an ensemble and a proxy, and `zk_sweep`. They work wherever zkstore is installed.

    from kazoo.client import KazooClient

    def test_locks(zk_server):
        client = KazooClient(zk_server.address)

The marker `zk_sweep` "sweeps" a test: it runs the test once for each fault at each of its requests.

The server's code is imported only when a test uses a fixture, so other tests do not start more slowly. A `lazy import`
would not do, because pytest reads each attribute of a plugin.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from zkstore.testing.proxy import Proxy
    from zkstore.testing.servers import Ensemble, Server

_SWEEP = "zk_sweep"
_proxies: dict[pytest.Item, Proxy] = {}


def _refuse_patches() -> None:
    """Fail the test if pyfakefs, gevent or eventlet has patched what a server needs.

    Call this before importing the server, since even that can fail under a patch.
    """
    from zkstore.testing.environment import harmful_patch

    if reason := harmful_patch():
        pytest.fail(reason, pytrace=False)


@pytest.fixture
def zk_server(tmp_path: Path) -> Iterator[Server]:
    """A standalone server for this test."""
    _refuse_patches()
    from zkstore.testing.servers import Server

    with Server(tmp_path / "zkstore") as server:
        yield server


@pytest.fixture
def zk_ensemble(tmp_path: Path) -> Iterator[Ensemble]:
    """An ensemble of three servers for this test."""
    _refuse_patches()
    from zkstore.testing.servers import Ensemble

    with Ensemble(3, tmp_path / "zkstore") as ensemble:
        yield ensemble


@pytest.fixture
def zk_proxy(request: pytest.FixtureRequest) -> Iterator[Proxy]:
    """A proxy that injects faults, in front of `zk_ensemble` if the test uses that, and else of `zk_server`."""
    from zkstore.testing.proxy import Proxy

    target = request.getfixturevalue("zk_ensemble" if "zk_ensemble" in request.fixturenames else "zk_server")
    with closing(Proxy(target)) as proxy:
        proxy.start()
        if request.node.get_closest_marker(_SWEEP):
            from zkstore.testing.sweep import pytest_item

            pytest_item.attach(request.node, proxy)
        _proxies[request.node] = proxy
        yield proxy
        del _proxies[request.node]


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.getgroup("zkstore").addoption(
        "--zk-fault", metavar="CASE", help="run only this case of a zk_sweep test, like 'reply-lost at set /visits #1'"
    )


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    """Keep pytest from rewriting the asserts in all of zkstore's modules, which takes seconds in a new venv."""
    marked: set[str] = getattr(early_config.pluginmanager.rewrite_hook, "_must_rewrite", set())
    marked -= {name for name in marked if name.partition(".")[0] == "zkstore"}


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers",
        f"{_SWEEP}(faults, depth, window, jobs, timeout_s, duration_s, session_timeout_s, allow_unreached): run the"
        " test for each fault at each request through zk_proxy; see `zkstore manual tune-tests`",
    )


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    if isinstance(item, pytest.Function) and (marker := item.get_closest_marker(_SWEEP)):
        from zkstore.testing.sweep import pytest_item

        pytest_item.prepare(item, marker)


@pytest.hookimpl(wrapper=True, tryfirst=True, specname="pytest_runtest_call")
def pytest_sweep_before_call(item: pytest.Item) -> Generator[None]:
    """Sweep before other plugins wrap the call, because each run enters their wrappers itself."""
    if isinstance(item, pytest.Function) and item.get_closest_marker(_SWEEP):
        from zkstore.testing.sweep import pytest_item

        pytest_item.sweep_before_call(item)
    return (yield)


@pytest.hookimpl(trylast=True)
def pytest_runtest_call(item: pytest.Item) -> None:
    """Fail a test whose faults have not fired.

    If the fixture's teardown checked this, pytest would report an error instead of a failure.
    """
    if (proxy := _proxies.get(item)) is not None:
        try:
            proxy.check()
        except AssertionError as error:
            raise pytest.fail.Exception(str(error), pytrace=False) from None


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    lines = [
        f"{report.nodeid}: {text}"
        for outcome in ("passed", "failed", "xfailed", "xpassed")
        for report in terminalreporter.stats.get(outcome, ())
        for name, text in getattr(report, "user_properties", ())
        if name == _SWEEP
    ]
    if lines:
        terminalreporter.section(_SWEEP)
        terminalreporter.line("\n".join(lines))
