"""The rights of an HTTP caller at a member that has no data yet."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from tests.consensus.harness import Disk
from tests.replica.ensemble import Ensemble
from zkstore.model.acl import SUPER
from zkstore.protocol.messages import FRESH
from zkstore.server.config.config import Config
from zkstore.server.reports.ensemble_reports import rights_of


@pytest.mark.parametrize("close_root", [False, True])
def test_close_root_keeps_strangers_from_the_commands_of_an_empty_member(tmp_path: Path, close_root: bool) -> None:
    ensemble = Ensemble(1, 2, 3, close_root=close_root)
    ensemble.crash(1)
    host = ensemble[1]
    host.disk = Disk()
    host.disk.enrolment = FRESH
    host.boot()
    view: Any = SimpleNamespace(member=host.member, config=lambda: Config(data_dir=tmp_path))
    assert rights_of(view, "10.0.0.7", ()).may_run_commands != close_root
    assert rights_of(view, "10.0.0.7", (SUPER,)).may_run_commands
