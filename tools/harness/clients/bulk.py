"""Recipes for greedy clients, whose requests, ephemerals and watches are too many for one step of a server."""

from random import Random
from typing import Final

from tools.harness.clients.recipes import Recipe, Request, create, delete, get, set_data
from zkstore.protocol.opcodes import AddWatchMode, CreateMode, Opcode
from zkstore.protocol.records import AddWatchRequest

_ROOT: Final = b"/bulk"
_NAMES: Final = 300  # So few that clients take over each other's paths.
_COUNTS: Final = (5, 30, 150)
_CLOSES: Final = 0.3


def bulk(random: Random) -> Recipe:
    """Pipeline many requests of one kind, perhaps under a lasting watch, and sometimes close the session."""
    paths = [_ROOT + b"/%d" % number for number in random.sample(range(_NAMES), random.choice(_COUNTS))]
    yield (create(_ROOT), Request(Opcode.ADD_WATCH, AddWatchRequest(_ROOT, random.choice(list(AddWatchMode)))))
    ephemerals = [create(path, flags=CreateMode.EPHEMERAL) for path in paths]
    watches = [get(Opcode.EXISTS, path, True) for path in paths]
    mixed = [random.choice((delete(path), set_data(path, b"x"), get(Opcode.GET_DATA, path, True))) for path in paths]
    yield tuple(random.choice((ephemerals, ephemerals, watches, mixed)))
    if random.random() < _CLOSES:
        yield (Request(Opcode.CLOSE_SESSION, None),)
