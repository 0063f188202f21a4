import json
from pathlib import Path

import pytest

from tests.storage.histories import History, create
from zkstore.cli import backup, export, import_, main
from zkstore.offline.apache import layout
from zkstore.storage.checked_json import ShutdownMarker
from zkstore.storage.store import Store


@pytest.fixture
def history() -> History:
    return History()


@pytest.fixture
def directory(tmp_path: Path, history: History) -> Path:
    """A data directory with a checkpoint and a log after it."""
    root = tmp_path / "data"
    store = Store.open(root)
    store.recover()
    store.append(history.fill(40))
    history.checkpoint(store)
    store.append(history.fill(10))
    store.close(ShutdownMarker(history.tree.zxid, history.tree.digest, 1))
    return root


def digest_of(root: Path) -> int:
    store = Store.open(root)
    tree = store.recover().tree
    store.close()
    return tree.digest


@pytest.mark.parametrize("is_stdout", [False, True])
def test_json_lines_come_back_as_they_were(
    tmp_path: Path, directory: Path, history: History, capfdbinary: pytest.CaptureFixture[bytes], is_stdout: bool
) -> None:
    file = tmp_path / "tree.jsonl"
    assert main.main(["export", "--format", "jsonl", str(directory), "-" if is_stdout else str(file)]) == 0
    shown = capfdbinary.readouterr().out
    if is_stdout:
        file.write_bytes(shown)
    else:
        assert shown.startswith(b"exported to ")
        assert b"as of zxid %#x" % history.tree.zxid in shown
    assert import_.main([str(file), str(tmp_path / "new")]) == 0
    assert digest_of(tmp_path / "new") == history.tree.digest


def test_what_goes_to_apache_comes_back_too(tmp_path: Path, directory: Path, history: History) -> None:
    assert export.main(["--format", "apache", str(directory), str(tmp_path / "apache")]) == 0
    assert [file.name for file in layout.find(tmp_path / "apache").snapshots] == [f"snapshot.{history.tree.zxid:x}"]
    for name in layout.EPOCH_FILES:
        assert int((tmp_path / "apache" / "version-2" / name).read_text()) == (history.tree.zxid >> 32) + 100_000
    assert import_.main([str(tmp_path / "apache"), str(tmp_path / "new")]) == 0
    store = Store.open(tmp_path / "new")
    tree = store.recover().tree
    assert tree.records == history.tree.records
    assert tree.sessions.keys() == history.tree.sessions.keys()
    store.close()


def test_a_note_says_which_znodes_not_every_zookeeper_knows(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    lines = tmp_path / "tree.jsonl"
    lines.write_text(
        '{"format": "zkstore tree", "version": 1, "zxid": "0x1"}\n'
        '{"path": "/c", "owner": "0x8000000000000000"}\n{"path": "/t", "owner": "0xff00000000001000"}\n'
    )
    assert import_.main([str(lines), str(tmp_path / "data")]) == 0
    assert export.main(["--format", "apache", str(tmp_path / "data"), str(tmp_path / "apache")]) == 0
    shown = capsys.readouterr().out
    assert "note: 1 container: use a server of 3.5 or later" in shown
    assert "note: 1 TTL znode: start the server with" in shown


def test_a_standalone_export_is_not_said_to_come_from_an_ensemble(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    alone = History()
    store = Store.open(tmp_path / "data")
    store.recover()
    store.append([alone.add(create(b"/a"), epoch=0)])
    store.close()
    assert export.main(["--format", "apache", str(tmp_path / "data"), str(tmp_path / "apache")]) == 0
    assert import_.main([str(tmp_path / "apache"), str(tmp_path / "new")]) == 0
    assert "was a member of an ensemble" not in capsys.readouterr().out


def test_an_earlier_state_is_exported_as_far_as_history_reaches(
    tmp_path: Path, directory: Path, history: History, capsys: pytest.CaptureFixture[str]
) -> None:
    zxid = history.tree.zxid - 5
    out = tmp_path / "past.jsonl"
    assert export.main(["--format", "jsonl", "--at", f"{zxid:#x}", "--json", str(directory), str(out)]) == 0
    assert json.loads(capsys.readouterr().out)["zxid"] == f"{zxid:#x}"
    assert json.loads(out.read_text().splitlines()[0])["zxid"] == f"{zxid:#x}"
    later = f"{history.tree.zxid + 1:#x}"
    assert export.main(["--format", "jsonl", "--at", later, str(directory), str(tmp_path / "no")]) == 1
    assert capsys.readouterr().err.startswith("zkstore export: ")
    assert not (tmp_path / "no").exists()


def test_nothing_is_overwritten(tmp_path: Path, directory: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "out").mkdir()
    (tmp_path / "out" / "mine").write_text("mine")
    for arguments in (["apache", str(directory), str(tmp_path / "out")], ["jsonl", str(directory), str(tmp_path)]):
        assert export.main(["--format", *arguments]) == 1
        assert "nothing is ever overwritten" in capsys.readouterr().err
    assert (tmp_path / "out" / "mine").read_text() == "mine"


def test_a_file_in_a_directory_that_is_not_there_is_no_fault_of_the_disk(
    tmp_path: Path, directory: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "file").touch()
    for parent in (tmp_path / "none", tmp_path / "file"):
        for command in (["--format", "jsonl"], []):
            run = export.main if command else backup.main
            assert run([*command, str(directory), str(parent / "out")]) == 1
            shown = capsys.readouterr().err
            assert f"{parent / 'out'}: no file can be made in {parent}" in shown
            assert "Name one in a directory that is there" in shown


def test_a_snapshot_for_apache_cannot_go_to_stdout(directory: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert export.main(["--format", "apache", str(directory), "-"]) == 2
    assert "writes a directory; name one" in capsys.readouterr().err


def test_an_invalid_source_is_reported(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert export.main(["--format", "jsonl", str(tmp_path / "none"), str(tmp_path / "out")]) == 1
    shown = capsys.readouterr().err
    assert shown.startswith("zkstore export: ")
    assert shown.count("\n") == 1
