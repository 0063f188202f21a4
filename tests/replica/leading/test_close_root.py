"""With `close_root`, no client ever meets an open `/`."""

import pytest

from tests.replica.ensemble import Ensemble
from tests.replica.world import World
from tools.harness.turns import has_outstanding
from zkstore.errors import NoAuthError
from zkstore.model.acl import OPEN_ACL, digest_id


@pytest.mark.parametrize("was_disk_full", [False, True])
def test_the_first_client_can_read_the_initial_znodes_but_change_none(*, was_disk_full: bool) -> None:
    world = World(close_root=True)
    if was_disk_full:
        world.lose()
    client = world.client()
    for path in (b"/", b"/zookeeper", b"/zookeeper/quota"):
        assert client.get_children(path).code == 0
        assert client.set_acl(path, OPEN_ACL).code == client.create(path.rstrip(b"/") + b"/a").code == NoAuthError.code
    world.check_chain()


def test_an_acl_that_super_has_set_survives_the_next_start() -> None:
    world = World(close_root=True, super_digest=digest_id(b"super:secret"))
    client = world.client()
    client.add_auth("digest", b"super:secret")
    assert client.set_acl(b"/", OPEN_ACL).code == 0
    assert not has_outstanding(World(world.tree, close_root=True).replica)


def test_the_first_leader_closes_it_on_every_member() -> None:
    ensemble = Ensemble(1, 2, 3, close_root=True)
    ensemble.settle()
    assert [host.client().create(b"/a").code for host in ensemble.nodes.values()] == [NoAuthError.code] * 3
    ensemble.check()
