"""Which cells get a mark, and what the last line and the exit code say. The runs are imitated."""

import json
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from tools.crash import ensemble_cli
from tools.crash.comparison import check, libraries, table
from tools.crash.comparison.clients import ClientId, everybody
from tools.crash.comparison.load import Results
from tools.crash.comparison.scene import NETWORK
from tools.crash.comparison.table import MARGINS_TICKS, chance
from tools.harness.servers import apache_ensemble, under_test
from tools.harness.servers.under_test import ServerUnderTest

CLIENTS = everybody(libraries.NAMES, (6000, 18_000))
BUSY_KAZOO = {"kazoo", "busy", "6 s", "at the target"}

Harm = Callable[[str, int, ClientId], float]
"""Returns a client's value in all columns. It takes the program's name and the seed. An error fails the run."""

Compare = Callable[..., tuple[int, list[str]]]


@pytest.fixture
def compare(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Compare:
    monkeypatch.setattr(check, "lacking", set)
    monkeypatch.setattr(ensemble_cli, "clean_up_on_sigterm", lambda: None)
    monkeypatch.setattr(libraries, "missing", dict)
    monkeypatch.setattr(apache_ensemble, "server_program", lambda _: ServerUnderTest("Apache", []))
    monkeypatch.setattr(under_test, "release", lambda *_: ServerUnderTest("release", []))

    def run(harm: Harm, *flags: str) -> tuple[int, list[str]]:
        def results(program: str, names: Sequence[str], seed: int) -> Results:
            try:
                suffered = {client: dict.fromkeys(MARGINS_TICKS, harm(program, seed, client)) for client in CLIENTS}
            except ZeroDivisionError:
                return Results(failures=dict.fromkeys(names, "no leader"))
            return Results("3.9.3-abc", dict.fromkeys(names, suffered))

        monkeypatch.setattr(
            check, "run_all", lambda all, names, _, seed, __: [results(p.name, names, seed) for p in all]
        )
        code = ensemble_cli.main(["--load", "comparison", "--kinds", "leader-unplugged", "--release", "old", *flags])
        return code, capsys.readouterr().out.splitlines()

    return run


def test_the_sign_test_ignores_twins_within_the_margin() -> None:
    assert chance([2] * 5 + [1, -1, 0], 1) == 1 / 32
    assert chance([2, 2, -2], 1) == 1 / 2
    assert chance([], 1) == 1


def test_equal_programs_get_no_mark(compare: Compare, tmp_path: Path) -> None:
    code, lines = compare(lambda _, __, client: client.number % 3, "--json", str(tmp_path / "figures"))
    assert lines[0].startswith("Each cell shows zkstore / Apache 3.9.3 / old.")
    assert (code, lines[-1]) == (0, "zkstore is worse in 0 of 6 cells of 1 of the 46 faults. Skipped: nothing.")
    assert len(json.loads((tmp_path / "figures").read_text())) == 3 * len(CLIENTS)


def test_one_kind_of_client_is_marked_even_if_all_others_are_better_off(compare: Compare) -> None:
    code, lines = compare(lambda program, _, client: (program == "zkstore") == (client.traits >= BUSY_KAZOO))
    assert code == 1
    assert "* 6 / 146 / 146 |" in lines[4]
    group = "6 clients (6 s, at the target, busy, kazoo)"
    assert f"* leader-unplugged, sessions lost: 1.00 against 0.00 on old, as the mean of {group}" in lines
    assert lines[-1].startswith("zkstore is worse in 3 of 6 cells")  # One second is within the margins of the times.


@pytest.mark.parametrize(
    "is_harmed",
    [
        pytest.param(lambda seed, client: seed == 1, id="once"),
        pytest.param(lambda seed, client: client.number < 4, id="too few"),
    ],
)
def test_bad_luck_gets_no_mark(compare: Compare, is_harmed: Callable[[int, ClientId], bool]) -> None:
    assert compare(lambda program, seed, client: 9 * (program == "zkstore" and is_harmed(seed, client)))[0] == 0


@pytest.mark.parametrize(("ours_s", "code"), [(0, 0), (3, 1)])
def test_a_lock_that_goes_too_early_elsewhere_counts_as_on_time(compare: Compare, ours_s: int, code: int) -> None:
    assert compare(lambda program, *_: ours_s if program == "zkstore" else -9)[0] == code


@pytest.mark.parametrize(("better", "by_s", "code"), [("Apache", 3, 0), ("Apache", 9, 1), ("old", 3, 1)])
def test_a_documented_difference_passes_within_its_bound_and_shows_in_the_last_line(
    compare: Compare, monkeypatch: pytest.MonkeyPatch, better: str, by_s: int, code: int
) -> None:
    monkeypatch.setattr(table, "KNOWN_TICKS", {("leader-unplugged", column): 2 for column in MARGINS_TICKS})
    found, lines = compare(lambda program, *_: by_s * (program != better))
    assert found == code and ("leader-unplugged, dead lock goes" in lines[-1]) is (not code)


def test_a_run_that_fails_confirms_no_mark_and_is_no_success(compare: Compare) -> None:
    code, lines = compare(lambda program, seed, _: 9 / (2 - seed) if program == "zkstore" else 0)
    assert code == 2
    assert lines[-1].endswith("Skipped: leader-unplugged on zkstore (no leader).")


def test_what_is_missing_shows_in_the_last_line(compare: Compare, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(check, "lacking", lambda: {NETWORK})
    monkeypatch.setattr(libraries, "missing", lambda: {"kazoo": "pip install kazoo"})
    monkeypatch.setattr(apache_ensemble, "server_program", lambda _: None)
    code, lines = compare(lambda *_: 0)
    assert code == 2
    assert all(each in lines[-1] for each in ("pip install kazoo", "needs network namespaces", "apt install zookeeper"))
