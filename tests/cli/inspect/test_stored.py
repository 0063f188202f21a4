"""`inspect` lists segments and snapshots, and its summary explains the journal and the tree."""

import json
from pathlib import Path
from typing import Any

import pytest

from tests.offline.inspection.command_line import run
from tests.offline.inspection.directories import Made, make
from tests.storage.histories import History, create
from zkstore.cli.common.screen import Screen
from zkstore.cli.inspect import summary
from zkstore.protocol import segment
from zkstore.server.health.large_znodes import LargeZnodes
from zkstore.storage.store import Store
from zkstore.time_parsing import time_text


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> Made:
    return make(tmp_path_factory.mktemp("stored") / "data")


def values(root: Path, *arguments: str) -> list[Any]:
    code, out, errors = run([str(root), *arguments, "--json"])
    assert code == 0, errors
    return [json.loads(line) for line in out.splitlines()]


def test_segments_are_listed_as_they_were_written(made: Made) -> None:
    rows = values(made.root, "segments")
    written = [(hex(each.first_zxid), hex(each.last_zxid), len(each.data)) for each in made.history.segments]
    assert [(row["first_zxid"], row["zxid"], row["bytes"]) for row in rows] == written
    assert sum(row["txns"] for row in rows) == len(made.states) - 1


def test_a_terminal_gets_the_newest_segments_and_the_total(made: Made, monkeypatch: pytest.MonkeyPatch) -> None:
    header, *rows, total = run([str(made.root), "segments"])[1].splitlines()
    monkeypatch.setattr(Screen, "limit", lambda *_: 25)  # Only a terminal has a limit without --limit.
    older = f"({len(rows) - 20} older ones; --limit 0 shows all)"
    assert run([str(made.root), "segments"])[1].splitlines() == [header, older, *rows[-20:], total]


def test_snapshots_are_listed_with_their_znodes(made: Made) -> None:
    rows = values(made.root, "snapshots")
    assert [row["kind"] for row in rows] == ["snapshot", "snapshot", "checkpoint"]
    assert all(row["znodes"] == len(made.states[int(row["zxid"], 16)]) for row in rows)


def test_snapshots_show_their_time_and_when_the_next_is_written(made: Made) -> None:
    times = {each.last_zxid: segment.txns(each)[-1].time_ms for each in made.history.segments}
    _, out, errors = run([str(made.root), "snapshots"])
    for row, line in zip(values(made.root, "snapshots"), out.splitlines()[1:], strict=True):
        assert row["time_ms"] == times[int(row["zxid"], 16)]
        assert line.endswith(time_text(row["time_ms"], "seconds"))
    assert "--snapshot-interval" in errors


@pytest.mark.parametrize("command", ["segments", "snapshots"])
def test_two_pages_make_the_whole_list(made: Made, command: str) -> None:
    *first, cursor = values(made.root, command, "--limit", "2")
    assert first + values(made.root, command, "--after", cursor["after"]) == values(made.root, command)


def test_a_command_before_the_path_is_put_right() -> None:
    assert run(["du", "a b"])[2].endswith("the path comes first, then the command.\n  zkstore inspect 'a b' du\n")


def test_the_summary_warns_of_what_a_server_would_warn_of(tmp_path: Path) -> None:
    history, store = History(), Store.open(tmp_path)
    store.recover()
    tokens = [create(b"/tokens/%0400d" % number, b"") for number in range(3000)]
    store.append([history.add(create(b"/value", bytes(900_000)), create(b"/tokens", b""), *tokens)])
    store.close()
    server = LargeZnodes(lambda: history.tree, 786_431)
    list(server.scan())
    [found] = values(tmp_path)
    assert [text.partition(";")[0] for text in found["warnings"]] == [
        f"the value of /value has {server.values()[b'/value']:,} bytes",
        f"the list of children of /tokens has {server.lists()[b'/tokens']:,} bytes",
    ]
    assert found["tree"]["largest"] == values(tmp_path, "du", "--fold")[:3]


def test_the_summary_says_if_it_has_not_read_a_large_tree(made: Made, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(summary, "_OUTLINE_ZNODES_MAX", 10)
    assert "not checked; --full" in run([str(made.root)])[1]
    assert "/app/big" in run([str(made.root), "--full"])[1]
