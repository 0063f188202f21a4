"""A fixture: an ensemble whose network, disks and clock the test controls."""

import pytest

from tests.replica.ensemble import Ensemble


@pytest.fixture
def ensemble() -> Ensemble:
    """Three servers that have found their leader."""
    made = Ensemble(1, 2, 3)
    made.settle()
    return made
