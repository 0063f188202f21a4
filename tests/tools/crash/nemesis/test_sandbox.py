"""Which kinds of faults are available on a machine, and the errors for the others."""

from contextlib import ExitStack
from pathlib import Path

import pytest

from tools.crash.nemesis import sandbox
from tools.crash.nemesis.case import NemesisCase
from tools.crash.nemesis.sandbox import Sandbox
from tools.harness.real_runs.faults import ENSEMBLE_KINDS, NETWORK_KINDS, SERVER_KINDS
from zkstore.errors import ConfigError

NEEDING_NOTHING = {"kill", "crash-point", "pause", "restart", "clock"}


@pytest.fixture
def powerless(monkeypatch: pytest.MonkeyPatch) -> None:
    """Simulate a user without privileges."""

    def refuse(*arguments: object) -> None:
        raise OSError("not permitted")

    for name in ("Namespaces", "SmallFileSystem", "PoweredDisk", "require_tracing"):
        monkeypatch.setattr(sandbox, name, refuse)


@pytest.mark.usefixtures("powerless")
def test_an_unprivileged_user_gets_the_kinds_that_need_no_privileges(tmp_path: Path) -> None:
    with ExitStack() as stack:
        found = Sandbox(NemesisCase(1), range(1, 5), tmp_path, stack)
        assert set(found.kinds) == NEEDING_NOTHING | {"members", "damage"}
        assert found.directories == {server_id: tmp_path / str(server_id) for server_id in range(1, 5)}


@pytest.mark.usefixtures("powerless")
@pytest.mark.parametrize("kind", sorted(set(SERVER_KINDS) - NEEDING_NOTHING - ENSEMBLE_KINDS | NETWORK_KINDS))
def test_an_unavailable_kind_that_is_requested_by_name_is_refused_with_the_reason(kind: str, tmp_path: Path) -> None:
    with ExitStack() as stack, pytest.raises(ConfigError, match=f"{kind}: not available here .not permitted.; run"):
        Sandbox(NemesisCase(1, kinds=("kill", kind)), range(1, 5), tmp_path, stack)


@pytest.mark.usefixtures("powerless")
def test_a_standalone_server_has_no_network_or_membership_faults(tmp_path: Path) -> None:
    with ExitStack() as stack:
        assert set(Sandbox(NemesisCase(1, servers=1), range(1, 2), tmp_path, stack).kinds) == NEEDING_NOTHING


@pytest.mark.usefixtures("powerless")
@pytest.mark.parametrize("kind", sorted(ENSEMBLE_KINDS))
def test_kinds_that_need_several_servers_are_refused_for_one(kind: str, tmp_path: Path) -> None:
    with ExitStack() as stack, pytest.raises(ConfigError, match=f"{kind}: this needs several servers"):
        Sandbox(NemesisCase(1, servers=1, kinds=(kind,)), range(1, 2), tmp_path, stack)


def test_an_unknown_kind_is_refused(tmp_path: Path) -> None:
    with ExitStack() as stack, pytest.raises(ConfigError, match="there is no kind 'plague'; choose from kill"):
        Sandbox(NemesisCase(1, kinds=("plague",)), range(1, 5), tmp_path, stack)
