"""Fills a replica with a subtree."""

import random

from tests.replica.client import Client
from tests.replica.world import World
from zkstore.model.acl import ALL, OPEN_ACL, READ, Acl
from zkstore.model.deferred_writes import LONG_BYTES

UNREADABLE = (Acl(ALL & ~READ, "world", "anyone"),)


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
