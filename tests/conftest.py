"""What all tests share: settings and fixtures. `plugins/` decides which tests run, and how many at once.

`ZKSTORE_COMPILED=false pytest` runs any test without the C extension.
"""

import gc
import getpass
import logging
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Generator, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from unittest import mock

import pytest
from hypothesis import HealthCheck, settings

from tests.trials import trials
from tools.harness import old_releases
from zkstore.consensus.dialling.hosts import HostCache
from zkstore.net.resolver import RESOLVER

pytest_plugins = [
    f"tests.plugins.{name}" for name in ("gates", "selection", "scheduling", "evidence", "own_process", "python_alone")
]

# Use the same examples in every run (--hypothesis-seed gives others), and never fail because the machine is busy.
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

# The commands that tests run must never reach the developer's own ensemble.
for _name in ("SERVER", "PROFILE", "AUTH", "CA", "CERT", "KEY"):
    os.environ.pop(f"ZKSTORE_{_name}", None)


def pytest_configure(config: pytest.Config) -> None:
    if config.option.hypothesis_seed is not None:
        settings.register_profile("seeded", settings.get_profile("steady"), derandomize=False, database=None)
        settings.load_profile("seeded")
    # Let Ctrl-C reach the programs that tests start. A shell makes its background jobs ignore it.
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_unconfigure() -> None:
    """Remove pytest's folder in the system's temporary directory, which pytest empties but leaves behind."""
    with suppress(OSError):
        Path(tempfile.gettempdir(), f"pytest-of-{getpass.getuser()}").rmdir()


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Keep the garbage collector from rescanning the collected tests, which live until the end of the run."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.set_threshold(10_000)
        gc.enable()


@pytest.fixture(autouse=True)
def _process_as_it_was() -> Iterator[None]:
    """Restore the signal handlers, the logging setup and the known hosts, which commands in this process change."""
    root, client_log = logging.getLogger(), logging.getLogger("zkstore.client")
    handlers, level = list(root.handlers), root.level
    on_signals = {number: signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)}
    client_level = client_log.level  # Commands in several threads at once may restore each other's level.
    yield
    client_log.setLevel(client_level)
    for number, handler in on_signals.items():
        signal.signal(number, handler)
    root.handlers[:] = handlers
    root.setLevel(level)
    RESOLVER.hosts = HostCache()


@pytest.fixture(autouse=True)
def _no_progress() -> Iterator[None]:
    """Keep lines of progress out of stderr. Otherwise the speed of the machine would decide what a test reads there."""
    with mock.patch("zkstore.cli.common.progress._INITIAL_DELAY_S", 1e9):
        yield


@pytest.fixture
def disk_path(tmp_path: Path) -> Iterator[Path]:
    """Like `tmp_path`, but on a disk. On a /tmp in memory, files count as memory and not as disk writes."""
    for parent in (tmp_path, "/var/tmp"):
        if subprocess.check_output(["stat", "-f", "-c", "%T", parent], text=True).strip() != "tmpfs":
            with tempfile.TemporaryDirectory(dir=parent) as made:
                yield Path(made)
            return
    pytest.skip("all directories for temporary files are in memory here")


@pytest.fixture(scope="session")
def released_code(pytestconfig: pytest.Config) -> Callable[[str], Path]:
    """Return a function that finds a release's code, cached between runs. It skips the test if there is none."""

    def find(kept: Path, release: str) -> Path:
        try:
            return old_releases.code_of(release, kept)
        except old_releases.NoHistoryError as error:
            pytest.skip(str(error))

    assert pytestconfig.cache is not None, "released code is kept in pytest's cache, which is turned off"
    return partial(find, pytestconfig.cache.mkdir("releases"))
