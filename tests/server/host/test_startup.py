"""What a start does with a damaged directory."""

import pytest

from tests.consensus.harness import members
from zkstore.consensus.membership import Membership
from zkstore.errors import DamageError, MisplacedError
from zkstore.server.host.startup import Start, decide

DAMAGE = DamageError("a bit has flipped")


@pytest.mark.parametrize(
    ("damage", "lines", "up", "start"),
    [
        (None, members(1, 2, 3), set(), Start.SERVE),
        (DAMAGE, members(1, 2, 3), {2, 3}, Start.SET_ASIDE),
        (DAMAGE, members(1, 2, 3), None, Start.SET_ASIDE),
        (DAMAGE, members(2, observers=[1]), {2}, Start.SET_ASIDE),
        (DAMAGE, members(1, 2, 3), {1, 2}, Start.WAIT),
        (DAMAGE, members(1, 2, 3, observers=[4]), {2, 4}, Start.WAIT),
        (DAMAGE, members(1, 2, 3, more="group.1=1:2:3\nweight.1=2"), {2, 3}, Start.WAIT),
        (DAMAGE, members(1, observers=[2]), {2}, Start.REFUSE),
        (MisplacedError("this log is of another directory"), members(1, 2, 3), {2, 3}, Start.REFUSE),
    ],
)
def test_data_is_set_aside_only_if_it_is_damaged_and_a_quorum_of_others_is_up(
    damage: DamageError | None, lines: Membership, up: set[int] | None, start: Start
) -> None:
    assert decide(damage, 1, lines, up) is start
