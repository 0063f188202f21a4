"""What a follower notes about a version for the next one. The manual's formats.md defines it.

A note that is damaged, or of a later format, counts as none. The command then runs, and the host keeps an edit.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.common import system
from zkstore.deploy.formats.json_values import fields_of
lazy from zkstore.deploy.formats.pushed_versions import PushedVersion

_VERSION: Final = 1


class Ran(NamedTuple):
    """The command has succeeded for the version `name`. `run` is from `run_digest`."""

    name: str
    run: str

    def encode(self) -> bytes:
        return json.dumps({"version": _VERSION, "name": self.name, "run": self.run}).encode()

    @staticmethod
    def decode(data: bytes) -> Ran | None:
        match fields_of(data):
            case {"version": 1, "name": str(name), "run": str(run)}:
                return Ran(name, run)
        return None


class Good(NamedTuple):
    """The host was last well on the version `name`."""

    name: str
    pushed: PushedVersion | None

    def encode(self) -> bytes:
        pushed = self.pushed and self.pushed.to_json()
        return json.dumps({"version": _VERSION, "name": self.name, "pushed": pushed}).encode()

    @staticmethod
    def decode(data: bytes) -> Good | None:
        match fields_of(data):
            case {"version": 1, "name": str(name), "pushed": pushed}:
                return Good(name, PushedVersion.from_json(pushed))
        return None


def run_digest(command: Sequence[str]) -> str:
    """Return a hash of a command, its directory, and this start of the machine or container. Raises OSError.

    A reboot and a new container both lose what the command has done, which the health check need not notice.
    """
    return hashlib.sha256(ascii((*system.boot_identity(), str(Path.cwd()), *command)).encode()).hexdigest()
