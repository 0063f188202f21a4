"""Programs that were written for the last release behave the same today, or `changes.md` says what has changed.

The programs are those of `data/programs/`, and the client examples in the last release's own manual. Each runs on both
sides, and its output is compared line by line. The last lines are the probe's report on threads and exceptions.
"""

from collections.abc import Callable, Collection
from itertools import zip_longest
from pathlib import Path
from typing import NamedTuple

import pytest

from tests import documented
from tools.bench import programs
from tools.harness.old_releases import RELEASES, ROOT
from zkstore import manual

LAST_RELEASE = RELEASES[-1]
CLIENT_PAGES = ("concepts", "basics", "clients", "sharing", "recipes", "frameworks", "test-servers", "crash-testing")


class Change(NamedTuple):
    """An intended difference: its words in `changes.md`, and the lines that each program or page prints for it now."""

    words: str
    lines: dict[str, list[str]]


INTENDED: dict[str, list[Change]] = {}
"""The differences from each release. Only those from the last release count, so none is excused for ever."""


def intended_lines(name: str) -> list[str]:
    return [line for change in INTENDED.get(LAST_RELEASE, []) for line in change.lines.get(name, [])]


def unexplained(released: list[str], current: list[str], intended: Collection[str]) -> list[str]:
    """Return each difference that is not intended, and each intended line that is missing."""
    problems = [
        f"{before!r} has become {now!r}"
        for before, now in zip_longest(released, current)
        if before != now and now not in intended
    ]
    return problems + [f"{line!r} is missing" for line in intended if line not in current]


def page_behaviour(page: str, code: Path, directory: Path) -> list[str]:
    directory.mkdir()
    environ = programs.environment_for(code)
    del environ["PYTHONSAFEPATH"]  # The examples import each other.
    return documented.results(page, directory, environ, f"{programs.PROBE} behaviour")


@pytest.mark.heavy
@pytest.mark.parametrize("program", programs.PROGRAMS, ids=lambda path: path.stem)
def test_a_program_behaves_as_on_the_last_release(program: Path, released_code: Callable[[str], Path]) -> None:
    released = programs.behaviour(program, released_code(LAST_RELEASE))
    current = programs.behaviour(program, ROOT)
    problems = unexplained(released, current, intended_lines(program.stem))
    assert not problems, "\n".join(problems)


@pytest.mark.heavy
@pytest.mark.parametrize("topic", CLIENT_PAGES)
def test_the_examples_of_the_last_release_behave_as_they_did(
    topic: str, released_code: Callable[[str], Path], tmp_path: Path
) -> None:
    code = released_code(LAST_RELEASE)
    page = (code / "zkstore" / "manual" / f"{topic}.md").read_text()
    released = page_behaviour(page, code, tmp_path / "released")
    current = page_behaviour(page, ROOT, tmp_path / "current")
    problems = unexplained(released, current, intended_lines(topic))
    assert not problems, "\n".join(problems)


def test_each_intended_difference_is_in_the_notes_of_the_newest_release() -> None:
    _, newest, *_ = manual.page("changes").split("\n## ")
    names = {*CLIENT_PAGES, *(program.stem for program in programs.PROGRAMS)}
    for change in INTENDED.get(LAST_RELEASE, []):
        assert change.words in " ".join(newest.split())
        assert change.lines.keys() <= names


def test_only_the_intended_line_excuses_a_difference() -> None:
    assert unexplained(["same", "old"], ["same", "new"], ["new"]) == []
    assert unexplained(["same", "old"], ["other", "new"], ["new"]) == ["'same' has become 'other'"]
    assert unexplained(["same", "old"], ["same"], []) == ["'old' has become None"]
    assert unexplained(["old"], ["old"], ["new"]) == ["'new' is missing"]


@pytest.mark.heavy
def test_programs_and_pages_import_the_code_that_they_are_given(
    released_code: Callable[[str], Path], tmp_path: Path
) -> None:
    source = "import zkstore.client\nprint(zkstore.client.__file__)\n"
    program = tmp_path / "program.py"
    program.write_text(source)
    code = released_code(LAST_RELEASE)
    imported = str(code / "zkstore/client/__init__.py")
    assert imported in programs.behaviour(program, code)
    assert imported in page_behaviour(f"```python\n{source}```\n", code, tmp_path / "page")
