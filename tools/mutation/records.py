"""Results on disk, one file for each. Workers share out their tasks by them, and a stopped run continues from them."""

import fcntl
import hashlib
import json
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple


class Result(NamedTuple):
    """What became of a mutant: the test that caught it, those that did not, and how many were left for lack of time."""

    caught_by: str = ""
    passed: Sequence[str] = ()
    left_out: int = 0


class Records:
    """JSON values by name."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self._folder = folder

    def get(self, name: str) -> Any:
        """Return a value, or None."""
        file = self._file(name)
        return json.loads(file.read_text()) if file.exists() else None

    def put(self, name: str, value: object) -> None:
        """Store the value of a name that you have claimed."""
        draft = self._file(name).with_suffix(".draft")
        draft.write_text(json.dumps(value))
        draft.replace(self._file(name))

    def claim_each(self, names: Sequence[str]) -> Iterator[str]:
        """Yield each name while no other process has it. Those that are taken come last."""
        taken = []
        for name in names:
            with self._file(name).with_suffix(".lock").open("w") as lock:
                try:
                    fcntl.lockf(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                except BlockingIOError, PermissionError:
                    taken.append(name)
                    continue
                yield name
        for name in taken:
            with self._file(name).with_suffix(".lock").open("w") as lock:
                fcntl.lockf(lock, fcntl.LOCK_EX)
                yield name

    def _file(self, name: str) -> Path:
        return self._folder / f"{hashlib.sha256(name.encode()).hexdigest()[:24]}.json"
