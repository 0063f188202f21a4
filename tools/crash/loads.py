"""One run of a case, with the load that it names. Its files are kept if it fails."""

import shutil
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any, Final

from tools.crash.nemesis.case import NemesisCase, NemesisOutcome, write_case
from tools.crash.nemesis.history_load import HistoryLoad
from tools.crash.nemesis.rolling_upgrade import UpgradeLoad
from tools.crash.nemesis.runner import Load
from tools.crash.torture.load import RecipesLoad
from tools.harness.command_line import Reporter
from zkstore.errors import ConfigError

_LOADS: Final[dict[str, Callable[[NemesisCase, Path, ExitStack, Reporter], Load]]] = {
    "history": HistoryLoad,
    "upgrades": UpgradeLoad,
    "recipes": RecipesLoad,
}


def run(case: NemesisCase, root: Path, tell: Reporter, keep: Callable[[], object]) -> NemesisOutcome:
    """Run a case in the empty directory `root`. Raise ConfigError if it cannot be run here.

    If the run fails, `keep` is called while all disks are still mounted. It returns where the files are.
    """
    if case.load not in _LOADS:
        raise ConfigError(f"there is no load {case.load!r}; choose from {', '.join(_LOADS)}")
    with ExitStack() as stack:
        load = _LOADS[case.load](case, root, stack, tell)
        try:
            outcome = load.runner.play(load)
        except Exception as error:
            error.add_note(f"data and logs are kept in {keep()}")
            raise
        if outcome.problems:
            keep()
        return outcome


def run_and_keep(case: NemesisCase, output: Path) -> dict[str, Any]:
    """Run a case, print what happens, and return its record for `report`. If it fails, its files go to `output`."""
    directory, case_file = output / f"nemesis-{case.seed}", output / f"nemesis-{case.seed}.json"
    began_s = time.time()
    with tempfile.TemporaryDirectory(prefix="zkstore-nemesis-") as root:
        # Skip the sparse disk images. Their content is copied from the mount points.
        ignored = shutil.ignore_patterns("*.image")
        keep = partial(shutil.copytree, root, directory, dirs_exist_ok=True, ignore=ignored)
        outcome = run(case, Path(root), partial(print, f"seed {case.seed}:", flush=True), keep)
    record = {**outcome.to_json(), "began_s": began_s + outcome.timeline.began_us / 1e6}
    if not outcome.problems:
        return record
    write_case(case_file, outcome)
    return {**record, "kept": str(directory), "case_file": str(case_file)}
