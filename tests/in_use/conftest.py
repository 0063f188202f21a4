"""The fixture of an ensemble in use."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.in_use.curator import CuratorHolder
from tests.in_use.ensemble import EnsembleInUse, Layout
from tests.in_use.servers import OneServer, ThreeServers
from tools.harness.in_use.task import Asked


@pytest.fixture
def start(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Callable[[Layout], EnsembleInUse]]:
    """Return a function that starts the ensemble. A `heavy` test gets three servers, and Curator as well."""
    with ExitStack() as resources:

        def start_ensemble(layout: Layout) -> EnsembleInUse:
            if not request.node.get_closest_marker("heavy"):
                return EnsembleInUse(OneServer, tmp_path, layout, resources)
            ensemble = EnsembleInUse(ThreeServers, tmp_path, layout, resources)
            ensemble.bystanders.holders.append(CuratorHolder(ensemble.address, resources))
            ensemble.ask(Asked())
            return ensemble

        yield start_ensemble


@pytest.fixture
def ensemble(start: Callable[[Layout], EnsembleInUse]) -> EnsembleInUse:
    return start(Layout())
