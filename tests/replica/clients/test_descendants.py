"""Counts and recursive listings that run in slices show the moment of their request, whatever changes meanwhile."""

from __future__ import annotations

import random

import pytest

from tests.replica.client import Client, Reply
from tests.replica.keeper.frames import Request, call, list_recursive, text
from tests.replica.world import World
from zkstore.model.acl import ALL, OPEN_ACL, READ, Acl
from zkstore.model.deferred_counts import LONG_BYTES
from zkstore.protocol.opcodes import Opcode
from zkstore.replica.clients import descendants, long_replies

UNREADABLE = (Acl(ALL & ~READ, "world", "anyone"),)
COUNT = Request(Opcode.GET_ALL_CHILDREN_NUMBER, text(b"/t"))
LIST = list_recursive(b"/t")


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> World:
    """A server whose turn is one slice, in which a job looks at one parent."""
    monkeypatch.setattr(descendants, "SLICE_ITEMS", 1)
    monkeypatch.setattr(long_replies, "SLICE_NS", 1)
    return World(is_stepped=True, turn_ns=1)


def write(writer: Client, chance: random.Random) -> None:
    """Try a random change below /t or /tt. The writer's turn comes at once, and no job runs meanwhile."""
    path = chance.choice([b"/t", b"/t", b"/tt"])
    path += b"".join(chance.choices([b"/a", b"/b", b"/c"], k=chance.randint(1, 3)))
    acl, verb = UNREADABLE if chance.random() < 0.15 else OPEN_ACL, chance.random()
    if verb < 0.55:
        writer.create(path, bytes(chance.choice([0, LONG_BYTES])), acl=acl)
    elif verb < 0.9:
        writer.delete(path)
    else:
        writer.set_acl(path, acl)


def with_subtree(world: World, chance: random.Random) -> Client:
    writer = world.client()
    for path in (b"/t", b"/t/d", b"/t/d/a", b"/t/d/a/a", b"/tt"):
        writer.create(path)
    for _ in range(150):
        write(writer, chance)
    return writer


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
