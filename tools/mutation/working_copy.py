"""A copy of the repository, without the C extension, in which each mutant has a switch."""

import hashlib
import os
import shutil
import subprocess
from pathlib import Path
from typing import NamedTuple

from tools.mutation import switch
from tools.mutation.mutants import SWITCH, Mutant, rewrite


class WorkingCopy(NamedTuple):
    """The copy's mutants, and a hash of all the Python code that it was made from."""

    mutants: list[Mutant]
    fingerprint: str


def update(root: Path, copy: Path) -> WorkingCopy:
    """Bring the copy up to date. Unchanged files stay, and with them their bytecode."""
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    names = os.fsdecode(subprocess.check_output(listing, cwd=root)).split("\0")
    mutants: list[Mutant] = []
    fingerprint = hashlib.sha256()
    wanted = {copy / f"zkstore/{SWITCH}.py"}
    for name in sorted(name for name in set(names) if (root / name).is_file()):
        content = (root / name).read_bytes()
        if name.endswith(".py"):
            fingerprint.update(os.fsencode(name) + content)
            if name.startswith("zkstore/"):
                source, found = rewrite(name.removeprefix("zkstore/"), content.decode(), len(mutants))
                content = source.encode()
                mutants += found
        _write(copy / name, content)
        shutil.copymode(root / name, copy / name)
        wanted.add(copy / name)
    assert len(mutants) <= switch.MUTANTS_MAX, "raise MUTANTS_MAX"
    _write(copy / f"zkstore/{SWITCH}.py", Path(switch.__file__).read_bytes())
    for folder in ("zkstore", "tests", "tools"):
        for removed in set((copy / folder).rglob("*.py")) - wanted:
            removed.unlink()
    return WorkingCopy(mutants, fingerprint.hexdigest()[:12])


def _write(path: Path, content: bytes) -> None:
    if not path.exists() or path.read_bytes() != content:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
