"""bash completes commands and flags from the commands' own parsers."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

_TAB = """eval "$(zkstore --completion)"
COMP_LINE=$1 COMP_POINT=${#1} COMP_TYPE=9
$(complete -p zkstore | sed -E 's/.*-F ([^ ]+).*/\\1/') zkstore
echo "${COMPREPLY[@]}"
"""


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("typed", "offered"),
    [
        ("res", "restore reset"),
        ("serve --data-dir new --tick", "--tick-ms"),
        ("wa", "watch"),
        ("tree /app --da", "--data"),
        ("put /a 1 --ser", "--server"),
        ("inspect data seg", "segments"),
        ("inspect data du --fo", "--fold"),
    ],
)
def test_tab_completes_a_word_and_runs_no_command(typed: str, offered: str, tmp_path: Path) -> None:
    environ = os.environ | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    command = ["bash", "-c", _TAB, "bash", f"zkstore {typed}"]
    assert subprocess.check_output(command, env=environ, cwd=tmp_path, text=True).strip() == offered
    assert not any(tmp_path.iterdir())
