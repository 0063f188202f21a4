"""Counts and recursive listings that run in slices show the moment of their request, whatever changes meanwhile."""

import random

import pytest

from tests.replica.client import Reply
from tests.replica.clients.subtrees import with_subtree, write
from tests.replica.keeper.frames import Request, call, list_recursive, text
from tests.replica.world import World
from zkstore.protocol.opcodes import Opcode
from zkstore.replica.settings import SliceLimits

COUNT = Request(Opcode.GET_ALL_CHILDREN_NUMBER, text(b"/t"))
LIST = list_recursive(b"/t")


@pytest.fixture
def world() -> World:
    """A server whose turn is one slice, in which a job looks at one parent."""
    return World(is_stepped=True, turn_ns=1, slices=SliceLimits(items=1, work_ns=1))


def content(request: Request, reply: Reply) -> object:
    return reply.number if request is COUNT else sorted(reply.children)


@pytest.mark.parametrize("request_", [COUNT, LIST], ids=["count", "list"])
@pytest.mark.parametrize("seed", range(12))
def test_changes_between_the_slices_do_not_show(world: World, request_: Request, seed: int) -> None:
    writer = with_subtree(world, chance := random.Random(seed))
    unsliced = call(World(world.check_chain()).client(), request_)
    reader, turns = world.client(), 0
    reader.request(*request_)
    while not (replies := reader.replies()):
        for _ in range(12):
            write(writer, chance)
        world.replica.turns.begin()
        world.replica.serve_queue()
        turns += 1
    assert turns > 1
    assert content(request_, replies[0]) == content(request_, unsliced)
    assert (world.tree.on_seal, reader.connection.deferred_bytes) == ([], 0)


@pytest.mark.parametrize("request_", [COUNT, LIST], ids=["count", "list"])
def test_the_job_of_a_client_that_has_gone_no_longer_follows_the_tree(world: World, request_: Request) -> None:
    with_subtree(world, random.Random(0))
    reader = world.client()
    reader.request(*request_)
    assert world.tree.on_seal
    reader.disconnect()
    world.replica.serve_queue()
    assert not world.tree.on_seal
