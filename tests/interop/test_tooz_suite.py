"""tooz, by which services of OpenStack find each other, elect and lock: its own tests, as its package has them.

They pass on Apache ZooKeeper 3.8 likewise, and skip what its driver for ZooKeeper does not offer.
"""

import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest

from tests.interop.conftest import StartServer
from tests.interop.processes import ENVIRONMENT

pytestmark = [pytest.mark.interop, pytest.mark.heavy, pytest.mark.first]

_CHECKOUT: Final = Path(__file__).resolve().parents[2]
_SUITE_S_MAX: Final = 300.0
_PASSED_MIN: Final = 60

_LEFT_OUT: Final = ("test_connection_error_bad_host",)
"""This test connects to a port that is not ours."""


def test_all_that_its_driver_offers_works(start_server: StartServer, tmp_path: Path) -> None:
    # Some tests start processes, which import the tests as well.
    (tmp_path / "sitecustomize.py").write_text("import tests.interop.tooz_drivers\n")
    environment = ENVIRONMENT | {
        "TOOZ_TEST_URL": f"zookeeper://127.0.0.1:{start_server('--connections-per-address-max', '0').port}",
        "PYTHONPATH": os.pathsep.join([str(tmp_path), str(_CHECKOUT)]),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
    }
    command = [sys.executable, "-m", "pytest", "-c", os.devnull, "-p", "no:cacheprovider", "-q", "--tb=short"]
    command += ["-k", " and ".join(f"not {name}" for name in _LEFT_OUT)]
    command += ["--pyargs", "tooz.tests.test_coordination", "tooz.tests.test_partitioner::TestPartitioner"]
    suite = subprocess.run(
        command, env=environment, cwd=tmp_path, capture_output=True, text=True, timeout=_SUITE_S_MAX, check=False
    )
    assert suite.returncode == 0, suite.stdout + suite.stderr
    passed = re.search(r"(\d+) passed", suite.stdout)
    assert passed is not None
    assert int(passed[1]) >= _PASSED_MIN
