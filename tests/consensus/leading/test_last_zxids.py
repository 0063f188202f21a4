"""A standalone server at the end of its epoch's zxids."""

import pytest

from tests.consensus.harness import World, members
from zkstore.model.zxid import make


@pytest.mark.parametrize("epoch", [0, 3])
def test_a_busy_standalone_server_holds_its_writes_until_it_has_a_new_epoch(epoch: int) -> None:
    world = World(members(1), is_standalone=True, epoch_counter_max=2)
    node = world[1]
    node.disk.promised = max(0, epoch - 1)
    world.start()
    node.disk.promised = epoch  # A real disk records the promise together with a standalone server's adoption.
    node.propose()
    node.hold_disk()
    assert node.peer.can_propose and node.propose().last_zxid == make(epoch, 2)
    world.run(1_000)
    assert not node.peer.can_propose, "further writes would overflow into an epoch that was never promised"
    node.step_disk()
    world.run(50)
    assert node.peer.can_propose and node.propose().first_zxid == make(epoch + 1, 1)
