"""Which tests a run takes, in which order and on how many workers; and the fixtures that all tests share.

A plain `pytest` runs before every change, so it has two minutes on two cores. It leaves out the files and folders in
`THOROUGH`, and the tests that are marked `thorough`. To run these, set `CI=true`, say `-m thorough`, or name them.

`ZKSTORE_COMPILED=false pytest` runs any test without the compiled passes. `--again` selects one of CI's later runs.
"""

from __future__ import annotations

import fcntl
import gc
import getpass
import logging
import math
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack, suppress
from functools import cache, partial
from pathlib import Path
from typing import Final

import pytest
from hypothesis import HealthCheck, settings

from tests.trials import IN_CI, trials
from tools import archives
from zkstore import quick
from zkstore.testing import environment

THOROUGH: Final = (
    # The tests of the tools and proofs.
    "tools",
    # They start three servers.
    "interop/test_ensemble*.py",
    "interop/test_laptop.py",
    "interop/test_moved_servers.py",
    "interop/test_nemesis.py",
    "released/test_*grade.py",
    "server/member/test_neighbours.py",
    "server/test_downgrade.py",
    "server/test_versions.py",
    "takeover/test_participant.py",
    # They start a JVM, a browser or other projects' programs.
    "access/test_proxies.py",
    "admin/metrics/test_prometheus.py",
    "exchange/test_migration.py",
    "interop/test_*_suite.py",
    "interop/test_curator.py",
    "interop/test_kerberos.py",
    "interop/test_observed_ensemble.py",
    "interop/test_other_clients.py",
    "interop/test_shells.py",
    "page/in_browser",
    "page/test_scripts.py",
    # They start a server for each test, and wait for it.
    "access/test_cases.py",
    "cli/test_forget.py",
    "cli/test_old_machines.py",
    "interop/test_bad_input.py",
    "interop/test_closed_past.py",
    "interop/test_disk_full.py",
    "interop/test_live_history.py",
    "interop/test_local_sessions.py",
    "interop/test_process.py",
    "interop/test_resources.py",
    "interop/test_restarts.py",
    "interop/test_tls*.py",
    "page/test_orders.py",
    "page/test_writing.py",
    # They take seconds, and are about what few changes touch.
    "cli/inspect/test_program.py",
    "exchange/apache/test_recovery.py",
    "exchange/test_backup.py",
    "inspection/test_verification.py",
    "net/peers/test_unproved.py",
    "net/peers/test_vouching.py",
    "net/test_key_stores.py",
    "replica/leading/test_downgrade.py",
    "replica/leading/test_ensemble_version.py",
    "server/test_values_as_written.py",
    "storage/test_forgetting.py",
)

LONGEST: Final = (
    "interop/test_*_suite.py",
    "interop/test_nemesis.py",
    "released/test_*grade.py",
    "tools/proofs/test_simulation.py",
    "tools/test_observing.py",
    "tools/test_takeovers.py",
    "access/test_cases.py",
)
"""The thorough tests of these files take up to minutes each. They run first, so that nothing waits for them."""

WITHOUT_REPLICA: Final = (
    "cli/inspect/test_program.py",
    "cli/test_old_machines.py",
    "client/test_threads.py::test_mypy",
    "exchange/test_backup.py",
    "inspection/test_verification.py",
    "net/peers/",
    "net/test_key_stores.py",
    "page/test_modules.py",
    "page/test_scripts.py",
    "storage/",
    "test_conftest.py",
    "test_layers.py",
    "tools/proofs/exploration/",
    "tools/proofs/powercut/test_campaign.py",
    "tools/proofs/powercut/test_mutants.py",
    "tools/proofs/sweeping/test_trying.py",
    "tools/test_apaches.py",
    "tools/test_damage_sweep.py",
    "tools/test_explore.py",
)
"""Only a replica uses the compiled passes, and the thorough tests here make none. They run in Python alone anyway, so
`--again=without-passes` does not repeat them. A row is a file, a folder, or `FILE::` with how a test's name begins."""

RESOLVE_LOCALHOST: Final = (
    "admin/test_http_port.py",
    "cli/test_status.py::test_lone_servers",
    "client/test_hosts.py",
    "net/peers/test_dials.py",
    "net/peers/test_vouching.py::test_a_certificate_for_the_host",
    "net/peers/test_vouching.py::test_who_is_no_member_yet",
    "net/test_listeners.py",
    "server/member/test_network_interfaces.py",
    "server/member/test_observed.py::test_voters_that_came_later",
)
"""What `--again=other-hosts` takes: on some machines, `localhost` leads to ::1 as well."""

if not environment.allows_compiled():
    quick.passes = None

# The same examples at every run, others with --hypothesis-seed, and no failure for a machine that has much else to do.
settings.register_profile(
    "steady",
    max_examples=trials(100),
    deadline=None,
    derandomize=True,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.load_profile("steady")

# Keep bytecode. Otherwise each worker, and each program that it starts, compiles everything at every run.
sys.dont_write_bytecode = False
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)


def pytest_addoption(parser: pytest.Parser) -> None:
    ways = ["without-passes", "other-hosts"]
    parser.addoption("--again", choices=ways, help="take the tests that CI runs a second time in this way")
    parser.addoption("--until", type=int, help="skip the tests that have not begun by then, in seconds since 1970")


def pytest_xdist_auto_num_workers() -> int | None:
    """More workers than cores, because tests wait for servers. The thorough ones wait most."""
    if "PYTEST_XDIST_AUTO_NUM_WORKERS" in os.environ:
        return None
    return (os.cpu_count() or 1) + (3 if IN_CI else 2)


def pytest_configure(config: pytest.Config) -> None:
    if config.option.hypothesis_seed is not None:
        settings.register_profile("seeded", settings.get_profile("steady"), derandomize=False, database=None)
        settings.load_profile("seeded")
    if config.option.again == "without-passes" and (environment.allows_compiled() or not IN_CI):
        raise pytest.UsageError("--again=without-passes needs CI=true and ZKSTORE_COMPILED=false")
    if config.option.again == "other-hosts":
        files = dict.fromkeys(row.partition("::")[0] for row in RESOLVE_LOCALHOST)
        config.args = [str(path) for path in paths(tuple(files))]
    # Let Ctrl-C reach the programs that tests start. A shell makes its background jobs ignore it.
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_unconfigure() -> None:
    """pytest empties its folder in the system's temporary one, but leaves it there."""
    with suppress(OSError):
        Path(tempfile.gettempdir(), f"pytest-of-{getpass.getuser()}").rmdir()


@cache
def paths(patterns: tuple[str, ...]) -> list[Path]:
    """The files and folders below tests/ that match."""
    return [path for pattern in patterns for path in sorted(Path(__file__).resolve().parent.glob(pattern))]


def pytest_report_header(config: pytest.Config) -> list[str]:
    lines = [f"the compiled passes are {'not used' if quick.passes is None else 'used'}"]
    return [*lines, "thorough tests are left out; CI=true runs them too"] if _is_plain(config) else lines


def _is_plain(config: pytest.Config) -> bool:
    return not IN_CI and not config.option.again and "thorough" not in config.option.markexpr


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Spare each worker the import of what no test is taken from. pytest does not ask about paths that you name."""
    selects = config.option.again or config.option.keyword or config.option.markexpr != "not long"
    return True if collection_path in paths(THOROUGH) and not IN_CI and not selects else None


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    """Let one worker compile a changed file, and the others wait for its result: they all collect in step."""
    with ExitStack() as held:
        if isinstance(collector, pytest.Module):
            fcntl.flock(held.enter_context(collector.path.open("rb")), fcntl.LOCK_EX)
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> Generator[None]:
    """Mark the tests of `THOROUGH` before pytest selects by markers; then leave out and order."""
    if config.option.again == "other-hosts":
        items[:] = [item for item in items if _is_named(item, RESOLVE_LOCALHOST)]
    named = [Path(argument.partition("::")[0]).resolve() for argument in config.args]
    unnamed = {path for path in paths(THOROUGH) if not any(name.is_relative_to(path) for name in named)}
    files = {path for path in {item.path for item in items} if not unnamed.isdisjoint((path, *path.parents))}
    for item in items:
        if item.path in files and not item.get_closest_marker("long"):
            item.add_marker(pytest.mark.thorough)
    if config.option.again == "without-passes":
        items[:] = [item for item in items if not _runs_once(item)]
    yield
    thorough = [item for item in items if item.get_closest_marker("thorough")]
    if _is_plain(config) and 0 < len(thorough) < len(items):  # If you ask for nothing else, you want them.
        _remove(items, thorough)
        config.hook.pytest_deselected(items=thorough)
    else:
        longest = [item for path in paths(LONGEST) for item in thorough if item.path == path]
        _begin_with(items, longest, getattr(config, "workerinput", {}).get("workercount", 1))


def _is_named(item: pytest.Item, rows: tuple[str, ...]) -> bool:
    return item.nodeid.removeprefix("tests/").startswith(rows)


def _runs_once(item: pytest.Item) -> bool:
    return _is_named(item, WITHOUT_REPLICA) and item.get_closest_marker("thorough") is not None


def _remove(items: list[pytest.Item], unwanted: list[pytest.Item]) -> None:
    gone = set(unwanted)
    items[:] = [item for item in items if item not in gone]


def _begin_with(items: list[pytest.Item], longest: list[pytest.Item], workers: int) -> None:
    """Deal these out to the workers. Each worker gets an equal slice of the items, and begins at its head."""
    count = len(items)
    _remove(items, longest)
    for worker in range(workers):
        head = math.ceil(count * worker / workers)
        items[head:head] = longest[worker::workers]


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """What is collected lives to the end, so the garbage collector need not walk through it again and again."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.set_threshold(10_000)
        gc.enable()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    until_s = item.config.option.until
    if until_s is not None and time.time() > until_s:
        pytest.skip("the time of --until is over")


@pytest.fixture(autouse=True)
def _process_as_it_was() -> Iterator[None]:
    """A command that runs in this process takes SIGTERM, and logs to the test's stderr, which is closed afterwards."""
    root = logging.getLogger()
    handlers, level, on_sigterm = list(root.handlers), root.level, signal.getsignal(signal.SIGTERM)
    yield
    signal.signal(signal.SIGTERM, on_sigterm)
    root.handlers[:] = handlers
    root.setLevel(level)


@pytest.fixture(autouse=True)
def _no_replica_where_a_test_runs_once(request: pytest.FixtureRequest) -> Iterator[None]:
    """Keeps `WITHOUT_REPLICA` true for the test's own process, and for its forks."""

    def refuse(*_: object, **__: object) -> None:
        pytest.fail("this test makes a replica, so it has to run both ways: take it out of WITHOUT_REPLICA")

    with pytest.MonkeyPatch.context() as patch:
        if _runs_once(request.node):
            patch.setattr("zkstore.replica.state.ReplicaState.__init__", refuse)
        yield


@pytest.fixture
def disk_path(tmp_path: Path) -> Iterator[Path]:
    """As `tmp_path`, but on a disk. Many systems keep /tmp in memory, where a file counts as memory and as no write."""
    for parent in (tmp_path, "/var/tmp"):
        if subprocess.check_output(["stat", "-f", "-c", "%T", parent], text=True).strip() != "tmpfs":
            with tempfile.TemporaryDirectory(dir=parent) as made:
                yield Path(made)
            return
    pytest.skip("all directories for temporary files are in memory here")


@pytest.fixture(scope="session")
def released_code(pytestconfig: pytest.Config) -> Callable[[str], Path]:
    """Finds the code of a release, which later runs find unpacked and compiled; skips the test where there is none."""

    def find(kept: Path, release: str) -> Path:
        try:
            return archives.code_of(release, kept)
        except archives.NoHistoryError as error:
            pytest.skip(str(error))

    assert pytestconfig.cache is not None, "released code is kept in pytest's cache, which is turned off"
    return partial(find, pytestconfig.cache.mkdir("releases"))
