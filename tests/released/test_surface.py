"""The public interface of the last release still exists."""

import json

from tests.released.sample_files import RELEASED
from tools.release.surface import Surface, missing, surface

REMOVED: set[str] = set()
"""The names that were removed on purpose. `zkstore manual changes` has the upgrade step."""


def test_nothing_else_that_was_released_is_gone() -> None:
    release = RELEASED[-1]
    before: Surface = json.loads((release / "surface.json").read_text())
    gone = missing(before, surface(release / "stopped.tar.gz"))
    assert {line.rpartition(": ")[2] for line in gone} == REMOVED


def test_a_removed_name_is_reported() -> None:
    before: Surface = {
        "flags": {"serve": ["--port", "--host"], "gone": ["--help"]},
        "names": {"connect": ["servers", "timeout=", "*auth="], "Server.stop": ["self"], "VERSION": None},
        "fields": {"status": ["servers", "servers[].mode"]},
    }
    now: Surface = {
        "flags": {"serve": ["--host", "--new"]},
        "names": {"connect": ["servers", "*timeout=", "*new", "*other="], "Server.stop": ["self", "how="]},
        "fields": {"status": ["servers"]},
    }
    assert missing(before, before) == []
    assert missing(before, now) == [
        "flags: serve: --port",
        "flags: gone",
        "connect: parameter timeout is not at place 2, or must be given",
        "connect: no parameter auth",
        "connect: parameter new must be given",
        "names: VERSION",
        "fields: status: servers[].mode",
    ]
