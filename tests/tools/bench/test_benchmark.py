"""The benchmark's command line and plan."""

import json
import re
import shutil
from argparse import ArgumentTypeError
from dataclasses import replace
from pathlib import Path

import pytest

from tools.bench.benchmark import conditions, main, make_plan, read_options, svg_file
from tools.bench.measures import instructions, one_server, three_servers
from tools.bench.measures.one_server import LOADS, MEASURES
from tools.bench.measures.plan import alternating
from tools.harness import old_releases
from tools.harness.command_line import subset_parser
from tools.harness.load_requests import MODES
from tools.harness.report import ValueRow
from tools.harness.servers import under_test
from zkstore import native


def test_every_load_has_a_generator_mode_and_can_be_selected() -> None:
    assert {mode for mode, *_ in LOADS} <= set(MODES)
    assert {mode.removesuffix("90") for mode, *_ in LOADS} <= set(MEASURES)


def test_a_choice_of_measures_is_checked() -> None:
    assert subset_parser(MEASURES)("get, set") == ("get", "set")
    with pytest.raises(ArgumentTypeError, match="put: choose from get,set"):
        subset_parser(MEASURES)("get,put")


def test_the_picture_must_be_svg() -> None:
    assert svg_file("a/b.svg") == Path("a/b.svg")
    with pytest.raises(ArgumentTypeError, match=re.escape("ends in .svg")):
        svg_file("b.png")


def test_quick_is_one_short_round_and_single_settings_override_it() -> None:
    plan = make_plan(read_options(["--quick", "--seconds", "3", "--no-apache", "--only", "get"]))
    assert (plan.seconds, plan.rounds, plan.big_nodes, plan.only) == (3.0, 1, 100_000, ("get",))
    assert [program.name for program in plan.programs()] == ["zkstore"]


def test_the_default_measures_everything_three_times() -> None:
    plan = make_plan(read_options(["--no-apache"]))
    assert (plan.seconds, plan.rounds, plan.big_nodes, plan.only) == (5.0, 3, 1_000_000, MEASURES)
    assert "3 rounds of 5 s" in conditions(plan.rounds, plan.seconds)


def test_three_servers_have_measures_of_their_own() -> None:
    quick = make_plan(read_options(["--servers", "3", "--quick", "--no-apache"]))
    assert (quick.only, quick.seconds, quick.rounds, quick.losses) == (three_servers.MEASURES, 2.0, 1, 3)
    whole = make_plan(read_options(["--no-apache", "--servers=3", "--only", "loads"]))
    assert (whole.only, whole.losses, whole.behind_txns) == (("loads",), 10, 1_000_000)
    with pytest.raises(SystemExit):
        read_options(["--servers", "3", "--only", "get"])


def test_the_zkstore_command_is_split_like_a_shell_does() -> None:
    options = read_options(["--no-apache", "--zkstore-command", "run 'a b' serve"])
    assert make_plan(options).ours.command == ["run", "a b", "serve"]


def test_another_version_of_apaches_server_is_started_as_a_shell_reads_its_command() -> None:
    theirs = make_plan(read_options(["--version-command", "java -Xmx${HEAP:-1g} Main"])).theirs
    assert theirs is not None
    assert theirs.command == ["sh", "-c", 'exec java -Xmx${HEAP:-1g} Main "$0"']
    assert theirs.settings == {"admin.enableServer": "false"}


def test_a_server_that_does_not_start_ends_the_run_with_one_message(
    capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    work = tmp_path / "new"
    command = ["--no-apache", "--only", "start", "--zkstore-command", "false", "--work-dir", str(work)]
    assert main([*command, "--json", str(tmp_path / "figures.json")]) == 1
    assert "benchmark: zkstore ended with status 1 while starting" in capsys.readouterr().err
    assert list(tmp_path.iterdir()) == [work]
    assert list(work.iterdir()) == []


def test_a_run_that_measures_nothing_still_writes_its_files(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    figures, bars = tmp_path / "figures.json", tmp_path / "bars.svg"
    monkeypatch.setattr(one_server, "LOADS", ())
    assert main(["--no-apache", "--only", "get", "--json", str(figures), "--picture", str(bars)]) == 0
    assert json.loads(figures.read_text())["rows"] == []
    assert bars.read_text().startswith("<svg")
    said = capsys.readouterr().out
    assert "cores shared by server and load generator" in said
    assert ("zkstore runs with the C extension" if native.is_used() else "zkstore runs in Python alone") in said


def test_the_build_is_the_one_that_the_server_reports(tmp_path: Path) -> None:
    program = under_test.zkstore(["env", "ZKSTORE_COMPILED=false", *under_test.zkstore().command])
    assert program.code is None, "another command must not import this checkout"
    assert under_test.ask_for_build(program, tmp_path) == "in Python alone (its C extension is switched off)"


def test_a_checkout_without_the_extension_is_measured_as_installed_until_it_is_edited(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    for name in ("clone", "site"):
        (tmp_path / name / "zkstore").mkdir(parents=True)
        (tmp_path / name / "zkstore/limits.py").write_text("A = 1")
    monkeypatch.setattr(native, "is_used", lambda: False)
    monkeypatch.setattr(under_test, "CHECKOUT", tmp_path / "clone")
    monkeypatch.setattr("sysconfig.get_path", lambda _: str(tmp_path / "site"))
    assert under_test.zkstore().code == tmp_path / "site"
    (tmp_path / "clone/zkstore/limits.py").write_text("A = 22")
    assert under_test.zkstore().code == tmp_path / "clone"


def test_the_servers_take_turns_to_go_first() -> None:
    assert list(alternating("ab", 3)) == [(0, "a"), (1, "b"), (1, "b"), (0, "a"), (0, "a"), (1, "b")]


def test_pure_disables_the_c_extension_in_this_checkout() -> None:
    assert make_plan(read_options(["--no-apache", "--pure"])).ours.environment == {"ZKSTORE_COMPILED": "false"}


@pytest.mark.parametrize(("ours_mib", "status"), [(100, 0), (103, 1)])
def test_a_checkout_that_uses_more_memory_than_the_release_fails(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], ours_mib: int, status: int
) -> None:
    rows = [
        ValueRow("memory", "MiB", one_server.MEMORY, [ours_mib], [100]),
        ValueRow("  a part", "MiB", None, [9], [1]),
    ]
    monkeypatch.setattr(under_test, "release", lambda *_, **__: under_test.zkstore())
    monkeypatch.setattr(under_test, "ask_for_build", lambda *_: under_test.COMPILED)
    monkeypatch.setattr(one_server, "measure", lambda *_: rows)
    assert main(["--release", "abc1234"]) == status
    assert re.search(r"zkstore \| +abc1234 \|", capsys.readouterr().out)


def test_an_unknown_release_ends_the_run_with_one_message(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--release", "no-such-commit"]) == 1
    assert capsys.readouterr().err.startswith("benchmark: ")


@pytest.mark.parametrize(
    "arguments", ["--instructions --servers 3", "--release a --version-command b", "--summary --servers 3"]
)
def test_options_that_exclude_each_other_are_refused(arguments: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        read_options(arguments.split())
    assert "leave out" in capsys.readouterr().err


def test_counting_without_valgrind_says_how_to_get_it(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(shutil, "which", lambda _: None)
    assert main(["--instructions"]) == 1
    assert "apt install valgrind" in capsys.readouterr().err


def test_the_total_is_read_from_callgrinds_file() -> None:
    assert instructions.total_of("events: Ir\nsummary: 1234\n\nfn=(1) main\n0 5\n") == 1234


def test_a_release_runs_its_own_code(tmp_path: Path) -> None:
    try:
        release = under_test.release(old_releases.RELEASES[0], tmp_path)
    except old_releases.NoHistoryError as error:
        pytest.skip(str(error))
    (release.code / "zkstore" / "__main__.py").write_text("raise SystemExit('this is the release')")
    with (
        under_test.RunningServer(release, tmp_path / "home") as server,
        pytest.raises(under_test.ServerUnderTestError, match="this is the release"),
    ):
        server.wait_until_serving()


def test_recovery_is_measured_on_a_killed_server_whose_log_has_every_write(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(one_server, "RECOVERY_TXNS", 300)
    plan = make_plan(read_options(["--no-apache", "--quick", "--only", "recovery"]))
    (row,) = one_server.measure_big_tree(replace(plan, big_nodes=500), tmp_path)
    assert row.name == "recovery, 500 znodes and 300 txns"
    assert len(row.ours) == 1
    (*_, replayed) = re.findall(r"and (\d+) txns of the log", (tmp_path / "big-zkstore" / "server.log").read_text())
    assert 300 < int(replayed) < 310  # a few sessions, too
