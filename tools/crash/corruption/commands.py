"""Runs the reading commands on a corrupt store. Each must deliver every write, or fail and say why."""

import re
import shutil
from collections.abc import Callable
from contextlib import closing, redirect_stderr, redirect_stdout
from io import StringIO
from pathlib import Path
from shlex import split
from typing import Final

from tools.crash.corruption.damage import DirectoryDamage
from tools.crash.corruption.sample_store import MAP_BYTES, RUNNING, Sample
from zkstore.model.tree import Tree
from zkstore.storage import backup_markers
from zkstore.storage.store import Store

Run = Callable[[list[str]], int]
"""Runs zkstore's command line and returns its exit code."""

_RESTORE: Final = re.compile("`zkstore (restore [^`]*) NEWDIR`")
_IMAGE: Final = re.compile("the (checkpoint|snapshot of)")
_REASSURANCE: Final = re.compile("nothing was left out|all is well", re.IGNORECASE)


class Commands:
    """The commands, on a copy of the sample in `root` that has this damage. Each check returns what is wrong, or ""."""

    def __init__(self, sample: Sample, damage: DirectoryDamage, root: Path, run: Run) -> None:
        self._sample = sample
        self._damage = damage
        self._root = root
        self._run = run
        self._new = root.with_name(f"{root.name}.new")

    def is_all_well(self) -> bool:
        """Return whether `verify` says so."""
        return not self._call("verify", self._root)[0]

    def check_copies(self) -> str:
        """Check `backup` and `export`, by what `restore` and `import` make of their files."""
        for command, reader, suffix in (("backup", "restore", ".zkb"), ("export --format jsonl", "import", ".jsonl")):
            file, marker = self._root.with_suffix(suffix), self._root / backup_markers.LAST_BACKUP
            file.unlink(missing_ok=True)
            marker.unlink(missing_ok=True)
            code, text = self._call(*command.split(), self._root, file)
            if code and (file.exists() or marker.exists()):
                return f"`{command}` fails, and leaves a result that looks good: {text}"
            if code and not self._is_explained(text):
                return f"`{command}` fails without a reason: {text}"
            if not code and (self._call(reader, file, self._new)[0] or not self._is_whole(self._new_tree())):
                return f"`{command}` succeeds, but writes are missing: {text}"
        return ""

    def check_repair(self, refusal: str) -> str:
        """Check `verify --repair-to`, and a restore that the start's `refusal` advises."""
        code, text = self._call("verify", self._root, "--repair-to", self._new)
        tree = self._new_tree()
        if not self._is_whole(tree):
            if not code or _REASSURANCE.search(text):
                return f"the repair claims success, but writes are missing: {text}"
            if not refusal and self._sample.state != RUNNING:
                return f"the repair drops writes that a start finds: {text}"
            if not self._is_explained(text) and self._sample.state != RUNNING:
                return f"the repair does not say what is damaged: {text}"
        for command in _RESTORE.findall(refusal):
            if tree is None:
                return f"the repair saves nothing, though a snapshot is intact: {text}"
            code, text = self._call(*split(command), self._new)
            restored = self._new_tree()
            if code or restored is None or self._sample.ends[restored.zxid].digest != restored.digest:
                return f"`{command}` does not bring the snapshot back: {text}"
        return ""

    def _call(self, *arguments: str | Path) -> tuple[int, str]:
        shutil.rmtree(self._new, ignore_errors=True)
        with redirect_stdout(output := StringIO()), redirect_stderr(output):
            return self._run(list(map(str, arguments))), output.getvalue()

    def _is_explained(self, text: str) -> bool:
        is_named = str(self._root) in text or bool(_IMAGE.search(text))
        return is_named and (
            bool(self._damage.changes) or self._damage.is_denied or self._damage.unreadable is not None
        )

    def _new_tree(self) -> Tree | None:
        if not (self._new / "format").exists():
            return None
        with closing(Store.open(self._new, map_bytes=MAP_BYTES)) as store:
            return store.recover().tree

    def _is_whole(self, tree: Tree | None) -> bool:
        return tree is not None and tree.records == self._sample.tree.records
