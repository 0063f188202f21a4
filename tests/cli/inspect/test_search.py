"""`inspect find` and `inspect grep` can search the history, and a plain `grep` says that it did not."""

import json
import shlex
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tools.harness.servers.under_test import CHECKOUT
from zkstore.cli.main import main
from zkstore.client import connect_blocking
from zkstore.testing import Server

Run = Callable[..., tuple[list[str], str]]


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    monkeypatch.chdir(tmp_path)
    with Server(tmp_path / "data", history_enabled=True) as server, connect_blocking(server.address) as client:
        client.create("/db", b"password=old")
        assert main(["backup", "data", "early.zkb"]) == 0
        transaction = client.transaction()
        transaction.set("/db", b"password=new")
        transaction.create("/gone", b"password=gone")
        transaction.commit()
        client.delete("/gone")
        assert main(["backup", "--history", "data", "all.zkb"]) == 0
        yield server


@pytest.fixture
def run(server: Server, capsys: pytest.CaptureFixture[str]) -> Run:
    def run(line: str, code: int = 0) -> tuple[list[str], str]:
        capsys.readouterr()
        exit_code = main(["inspect", *shlex.split(line.format(server=server.address))])
        out, errors = capsys.readouterr()
        assert exit_code == code, errors
        return out.splitlines(), errors

    return run


def without_zxids(lines: list[str]) -> list[str]:
    return [line.partition("  ")[2] for line in lines]


@pytest.mark.parametrize("source", ["all.zkb", "data", "{server}"])
def test_a_search_of_the_tree_names_the_option_that_finds_an_old_value(run: Run, source: str) -> None:
    assert "were not searched; --history searches them too" in run(f"{source} grep old", 1)[1]
    found = run(f"{source} grep password --history")[0]
    assert without_zxids(found) == ["/db: password=old", "/db: password=new", "/gone: password=gone"]
    assert without_zxids(run(f"{source} find gone --history")[0]) == ["/gone"]


@pytest.mark.parametrize("search", ["find db", "grep new -c", "grep new --json"])
def test_find_a_count_and_json_print_no_note(run: Run, search: str) -> None:
    assert run(f"all.zkb {search}")[1] == ""


def test_a_backup_without_history_has_nothing_more_to_search(run: Run) -> None:
    assert run("early.zkb grep old") == (["/db: password=old"], "")
    found, note = run("early.zkb grep old --history")
    assert without_zxids(found) == ["/db: password=old"]
    assert "there is no log here" in note


def test_a_value_from_before_the_log_is_found(run: Run, tmp_path: Path) -> None:
    with Server(tmp_path / "restored", restore="early.zkb") as server, connect_blocking(server.address) as client:
        client.set("/db", b"password=later")
    found, note = run("restored grep password --history")
    assert without_zxids(found) == ["/db: password=old", "/db: password=later"]
    assert "the log begins after zxid" in note


def test_a_search_of_the_history_keeps_to_its_subtree_its_zxid_and_its_page(run: Run) -> None:
    assert run("all.zkb grep password /db --history --count")[0] == ["2"]
    first, cursor = map(json.loads, run("all.zkb grep password --history --json --limit 1")[0])
    assert len(run(f"all.zkb grep password --history --at {first['zxid']}")[0]) == 1
    rest = run(f"all.zkb grep password --history --after {cursor['after']}")[0]
    assert without_zxids(rest) == ["/db: password=new", "/gone: password=gone"]


def test_the_history_of_apaches_files_has_each_current_value(run: Run) -> None:
    source = CHECKOUT / "data/samples/apache-3.8.0/plain/data"
    assert set(run(f"{source} grep . /app")[0]) < set(without_zxids(run(f"{source} grep . /app --history")[0]))


def test_a_mistyped_subtree_is_an_error_also_with_history(server: Server, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["inspect", "all.zkb", "grep", "password", "/gone", "--history"]) == 0
    assert main(["inspect", "all.zkb", "grep", "password", "/gon", "--history"]) != 0
    assert "the history has no znode /gon" in capsys.readouterr().err
