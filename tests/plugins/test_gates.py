"""Every test is in one of the two gates, and a gate passes only for what it has run."""

import os
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.plugins import gates, selection
from tests.plugins.small_suite import ROOT, output_of
from tests.trials import require
from tests.waiting import DEADLINE_S, wait_until

RUN, GATE = (re.sub(r"(?m)^\s*#.*", "", (ROOT / ".ci" / name).read_text()) for name in ("run", "stages.sh"))
READS_PROSE = re.compile(r"""\bmanual\.(page|source|__file__)|\.md["']""")

SKIPPING = """
import pytest
def test_skipped(): pytest.skip("there is no curl here")
@pytest.mark.skipif(True, reason="needs Java")
def test_marked(): pass
def test_for_another_user(): pytest.skip("root may write everywhere")
@pytest.mark.xfail
def test_expected_to_fail(): assert False
"""

EXITS_WITH_0_AT_CTRL_C = """
import contextlib, pathlib, time
with contextlib.suppress(KeyboardInterrupt):
    pathlib.Path("build/asleep").touch()
    while True:
        time.sleep(0.1)
"""

STAGES = """
# the first one
stage_one() { echo one >> build/ran; }
stage_two-b() { echo two >> build/ran; $PLANTED; echo rest of two >> build/ran; }
stage_three() { echo three >> build/ran; }
stage_four() { echo four >> build/ran; $PLANTED; }
stage_five() { echo "five $is_long" >> build/ran; echo $first_seed >> build/seeds; $PLANTED; }
once_per_release="four"
only_long="five"
reading_prose="three"
"""


def parts_in(script: str) -> list[str]:
    return re.findall(r"\btest_part ([\w-]+)", script)


@pytest.mark.parametrize("markers", [[], ["thorough"], ["heavy"], ["thorough", "heavy"], ["long"], ["heavy", "long"]])
def test_every_test_is_in_a_part_that_collects_its_file(markers: list[str]) -> None:
    files = [path.relative_to(ROOT).as_posix() for path in (ROOT / "tests").rglob("test_*.py")]
    for file in [*files, "tests/a_new_folder/test_new.py"]:
        part = gates.part_of(f"{file}::test_new", markers)
        assert not gates.omits(part, file), file


def test_each_part_is_in_a_stage_and_the_gates_run_none_twice() -> None:
    assert set(parts_in(RUN + GATE)) == set(gates.PARTS)
    assert len(set(parts_in(RUN + GATE))) == len(parts_in(RUN + GATE))


def test_the_tests_that_a_part_skips_get_a_second_run() -> None:
    assert sorted(re.findall(r"--again=([\w-]+)", GATE)) == sorted(selection.AGAIN)
    assert re.search("ZKSTORE_COMPILED=false .* -m 'long and python_alone'", GATE)


def files_that_read_prose() -> dict[str, str]:
    """Return the source of each test file that reads a page, itself or through modules that hold no tests."""
    sources = {path.relative_to(ROOT).as_posix(): path.read_text() for path in (ROOT / "tests").rglob("*.py")}
    del sources["tests/plugins/test_gates.py"]
    del sources["tests/released/test_programs.py"]  # Its heavy tests read only the pages of the last release.
    readers = [file for file, source in sources.items() if READS_PROSE.search(source)]
    for reader in readers:  # The list grows by the importers of each module.
        package, _, module = reader.removesuffix(".py").replace("/", ".").rpartition(".")
        if not module.startswith("test_"):
            imports = re.compile(rf"from {re.escape(package)}(\.{module} import| import .*\b{module}\b)")
            readers += [file for file, source in sources.items() if file not in readers and imports.search(source)]
    return {file: sources[file] for file in readers if "/test_" in file}


def test_a_test_that_reads_prose_is_in_a_stage_that_runs_again_when_prose_changes() -> None:
    reading_prose = re.findall('reading_prose="(.*)"', GATE)[0].split()
    other_stages = [stage for stage in GATE.split("\nstage_") if stage.partition("(")[0] not in reading_prose]
    # With --long, every stage runs again.
    other_parts = [part for part in parts_in("".join(other_stages)) if not part.startswith("long-")]
    readers = files_that_read_prose()
    assert {"tests/test_manual.py", "tests/migration/test_story.py"} <= readers.keys()
    misplaced = set()
    for file, source in readers.items():
        of_file = "".join(re.findall("(?m)^pytestmark.*", source))
        for definition in source.split("\n\n\n"):
            if test := re.search(r"def (test_\w+)", definition):
                markers = re.findall(r"mark\.(\w+)", of_file + definition)
                # A `pytest.param` can give a marker to some cases only.
                variants = [markers, [], ["heavy"]] if "mark.heavy" in source and "marks=" in source else [markers]
                if any(gates.part_of(f"{file}::{test[1]}", variant) in other_parts for variant in variants):
                    misplaced.add(file)
    assert not misplaced, "add these files to the part prose or prose-with-servers"


def test_the_lists_of_stages_name_only_stages() -> None:
    named = " ".join(re.findall('(?m)^(?:once_per_release|only_long|reading_prose)="(.*)"', GATE)).split()
    assert named
    assert [name for name in named if f"\nstage_{name}()" not in GATE] == []


def test_the_release_gate_knows_every_stage_and_describes_it() -> None:
    listed = subprocess.check_output(["bash", ROOT / ".ci/release", "--list"], text=True).splitlines()
    defined = subprocess.check_output(
        ["bash", "-c", "source .ci/stages.sh; compgen -A function stage_"], cwd=ROOT, text=True
    )
    assert sorted(f"stage_{line.split()[0]}" for line in listed) == sorted(defined.split())
    assert all(len(line.split()) > 2 for line in listed)


def test_no_part_has_heavy_tests_beside_light_ones() -> None:
    assert all(list(part.kinds) == ["light"] for part in gates.PARTS.values() if "light" in part.kinds)


@pytest.mark.thorough
def test_a_part_that_has_lost_a_test_does_not_run(tmp_path: Path) -> None:
    assert "no test of the part ensembles matches" in output_of(tmp_path, SKIPPING, "-n0", "--part", "ensembles")


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("in_gate", "summary"), [("true", "1 failed, 1 skipped, 1 xfailed, 2 errors"), ("", "4 skipped")]
)
def test_a_skip_fails_in_a_gate_unless_no_installation_could_avoid_it(
    tmp_path: Path, in_gate: str, summary: str
) -> None:
    (tmp_path / "tests").mkdir()
    (tmp_path / "tests/test_whole.py").write_text("import pytest\npytest.importorskip('not_installed')")
    arguments = ("-n0", "--continue-on-collection-errors")
    assert summary in output_of(tmp_path, SKIPPING, *arguments, TESTS_NEED_ALL_PROGRAMS=in_gate)


class Clone:
    """A repository with the real `.ci/release`, and stages that only note that they ran."""

    def __init__(self, folder: Path) -> None:
        require("git", "flock")
        self.folder = folder
        (folder / ".ci").mkdir(parents=True)
        shutil.copy(ROOT / ".ci/release", folder / ".ci")
        (folder / ".ci/stages.sh").write_text(STAGES)
        (folder / ".gitignore").write_text("build/\n")
        self.git("init", "-q")
        self.commit()

    def git(self, *arguments: str) -> str:
        settings = ("-c", "user.name=test", "-c", "user.email=test@example.org", "-c", "commit.gpgsign=false")
        return subprocess.check_output(["git", *settings, *arguments], cwd=self.folder, text=True).strip()

    def commit(self, changed: str = "code.py") -> None:
        with (self.folder / changed).open("a") as file:
            file.write("another line\n")
        self.git("add", "--all")
        self.git("commit", "-q", "-m", "A change")

    def start(self, *stages: str, planted: str = "true") -> subprocess.Popen[str]:
        command, environ = ["bash", ".ci/release", *stages], os.environ | {"PLANTED": planted}
        return subprocess.Popen(command, cwd=self.folder, env=environ, stdout=subprocess.PIPE, text=True)

    def end_of(self, gate: subprocess.Popen[str]) -> tuple[int, str]:
        """Return the exit code, and the last line without the commit that it must name."""
        commit, _, line = gate.communicate(timeout=DEADLINE_S)[0].splitlines()[-1].partition(": the release gate ")
        line = re.sub(r"(?<=passed) in \d+ minutes", "", line)
        assert commit == self.git("rev-parse", "HEAD")[:8]
        return gate.returncode, line

    def release(self, *stages: str, planted: str = "true") -> tuple[int, str]:
        return self.end_of(self.start(*stages, planted=planted))

    def ran(self) -> list[str]:
        notes = self.folder / "build/ran"
        return notes.read_text().splitlines() if notes.exists() else []


@pytest.fixture
def clone(tmp_path: Path) -> Clone:
    return Clone(tmp_path / "clone")


def test_a_stage_runs_alone_and_a_second_call_runs_the_others(clone: Clone) -> None:
    assert clone.release("three") == (2, "is incomplete. Passed: three. Failed: none. Not run: one two-b.")
    assert clone.release() == (0, "passed. Passed: one two-b three. Failed: none. Not run: none.")
    assert clone.ran() == ["three", "one", "two", "rest of two"]


@pytest.mark.parametrize("planted", ["false", "a-program-that-is-missing"])
def test_a_failed_stage_stays_failed_until_the_commit_changes(clone: Clone, planted: str) -> None:
    failed = (1, "failed. Passed: one three. Failed: two-b. Not run: none.")
    assert clone.release(planted=planted) == clone.release() == clone.release("two-b") == failed
    assert clone.ran() == ["one", "two", "three"]
    clone.commit()
    assert clone.release("two-b") == (2, "is incomplete. Passed: two-b. Failed: none. Not run: one three.")


def test_after_a_change_to_prose_alone_only_the_stages_that_read_it_run_again(clone: Clone) -> None:
    assert clone.release()[0] == 0
    (clone.folder / "manual").mkdir()
    clone.commit("manual/page.md")
    assert clone.release("one") == (2, "is incomplete. Passed: one two-b. Failed: none. Not run: three.")
    assert clone.release()[0] == 0
    assert clone.ran() == ["one", "two", "rest of two", "three", "three"]
    clone.commit("code.py")
    clone.commit("README.md")
    assert clone.release("three") == (2, "is incomplete. Passed: three. Failed: none. Not run: one two-b.")


def test_the_committed_table_carries_the_results_into_another_clone(clone: Clone, tmp_path: Path) -> None:
    clone.release()
    passed_at = clone.git("rev-parse", "HEAD")[:8]
    assert f"| two-b | {passed_at} |" in (clone.folder / ".ci/results.md").read_text()
    clone.commit(".ci/results.md")
    clone.git("clone", "-q", ".", str(tmp_path / "other"))
    clone.folder = tmp_path / "other"
    assert clone.release() == (0, "passed. Passed: one two-b three. Failed: none. Not run: none.")
    assert clone.ran() == []


def test_the_seeds_are_fixed_and_a_long_run_takes_all_stages_with_fresh_ones(clone: Clone) -> None:
    for _ in range(2):
        clone.release("five")
        assert clone.release("--long") == (
            0,
            "--long passed. Passed: one two-b three four five. Failed: none. Not run: none.",
        )
        clone.commit()
    fixed, fresh, fixed_again, fresh_again = (clone.folder / "build/seeds").read_text().split()
    assert fixed == fixed_again
    assert len({fixed, fresh, fresh_again}) == 3
    assert clone.ran()[:7] == ["five false", "one", "two", "rest of two", "three", "four", "five true"]


def test_a_long_failure_blocks_no_release_and_keeps_its_seeds_until_they_pass(clone: Clone) -> None:
    assert clone.release("--long", "five", planted="false")[0] == 1
    assert clone.release()[0] == 0
    for _ in range(2):
        clone.commit()
        clone.release("--long", "five")
    failed, repeated, fresh = (clone.folder / "build/seeds").read_text().split()
    assert failed == repeated != fresh


def test_a_stage_outside_the_hour_is_due_until_it_has_passed_since_the_last_release(clone: Clone) -> None:
    def due(*stages: str, planted: str = "true") -> str:
        output, _ = clone.start(*stages, planted=planted).communicate(timeout=DEADLINE_S)
        return output.splitlines()[-2].partition("a release still needs a pass of: ")[2]

    assert due() == "four."
    assert due("four") == "none."
    samples = f"data/samples/released/{clone.git('rev-parse', '--short', 'HEAD')}"
    (clone.folder / samples).mkdir(parents=True)
    clone.commit(f"{samples}/surface.json")
    assert due() == "four."
    clone.release("four")
    clone.commit()
    assert due() == "none."
    assert due("four", planted="false") == "four."


def test_a_failure_outside_the_hour_blocks_later_commits_until_that_stage_passes(clone: Clone) -> None:
    clone.release("four", planted="false")
    clone.commit()
    assert clone.release() == (1, "failed. Passed: one two-b three. Failed: four. Not run: none.")
    assert clone.release("four") == (0, "passed. Passed: one two-b three four. Failed: none. Not run: none.")


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_an_interrupted_stage_has_not_run_and_a_call_beside_it_is_refused(clone: Clone, number: signal.Signals) -> None:
    (clone.folder / "build").mkdir()
    (clone.folder / "build/calm.py").write_text(EXITS_WITH_0_AT_CTRL_C)
    gate = clone.start(planted=f"{sys.executable} build/calm.py")
    wait_until((clone.folder / "build/asleep").exists)
    assert clone.release("three")[1].startswith("failed, because another call is running in this clone.")
    gate.send_signal(number)
    assert clone.end_of(gate) == (2, "is incomplete. Passed: one. Failed: none. Not run: two-b three.")
    assert clone.release()[0] == 0
    assert clone.ran() == ["one", "two", "two", "rest of two", "three"]


def test_files_that_differ_from_the_commit_fail_the_gate_even_after_it_has_passed(clone: Clone) -> None:
    assert clone.release()[0] == 0
    (clone.folder / "new.py").touch()
    code, line = clone.release()
    assert code == 1
    assert line.startswith("failed, because these files differ from the commit")


def test_a_stage_does_not_count_if_a_file_changes_while_it_runs(clone: Clone) -> None:
    code, line = clone.release(planted="touch new.py")
    assert code == 1
    assert line.endswith("Passed: one. Failed: none. Not run: two-b three.")


def test_a_stage_that_fails_and_leaves_a_file_stays_failed(clone: Clone) -> None:
    assert clone.release(planted="touch core missing/file")[0] == 1
    (clone.folder / "core").unlink()
    assert clone.release() == (1, "failed. Passed: one three. Failed: two-b. Not run: none.")


def test_a_shallow_clone_fails(clone: Clone, tmp_path: Path) -> None:
    clone.commit()
    clone.git("clone", "-q", "--depth=1", clone.folder.as_uri(), str(tmp_path / "shallow"))
    clone.folder = tmp_path / "shallow"
    code, line = clone.release()
    assert (code, clone.ran()) == (1, [])
    assert "git fetch --unshallow" in line


def test_an_unknown_stage_is_refused_before_any_runs(clone: Clone) -> None:
    gate = clone.start("one", "two")
    assert "there is no stage 'two'" in gate.communicate()[0]
    assert (gate.returncode, clone.ran()) == (2, [])
