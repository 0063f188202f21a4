"""The output and exit codes of `zkstore verify`."""

import json
import os
import re
import shutil
from pathlib import Path

import pytest

from tests.storage.histories import History, create
from tools.crash.corruption.sample_store import checkpoint
from zkstore.cli import verify
from zkstore.errors import DamageError, DirectoryUnusableError
from zkstore.offline.backup import backup_writer
from zkstore.offline.inspection.source import open_source
from zkstore.storage.store import Store


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    store = Store.open(tmp_path / "data")
    store.recover()
    store.append([History().add(create(b"/a"), create(b"/b"), epoch=0)])
    store.close()
    return tmp_path / "data"


def test_an_intact_directory_is_reported_as_intact(directory: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert verify.main([str(directory)]) == 0
    assert capsys.readouterr().out.startswith("all is well: 1 segment with 2 txns")


@pytest.mark.parametrize("content", [None, b"", bytes(52)])
def test_without_a_marker_the_end_of_the_log_is_called_unproved(
    directory: Path, capsys: pytest.CaptureFixture[str], content: bytes | None
) -> None:
    (directory / "log-end").unlink() if content is None else (directory / "log-end").write_bytes(content)
    assert verify.main([str(directory)]) == 0
    assert capsys.readouterr().out.startswith("no damage was found, but the log's end is unproved")
    assert verify.main([str(directory), "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["is_end_unproved"]


def test_damage_is_listed_and_sets_the_exit_code(directory: Path, capsys: pytest.CaptureFixture[str]) -> None:
    log = directory / "log" / "data.mdb"
    content = bytearray(log.read_bytes())
    at = content.index(b"zkS\x01") + 60
    content[at] ^= 1
    log.write_bytes(content)
    assert verify.main([str(directory), "--json"]) == 1
    (finding,) = json.loads(capsys.readouterr().out)["findings"]
    assert finding["zxid"] == 1
    assert "log" in finding["message"]


def test_a_directory_in_use_is_not_read(directory: Path, capsys: pytest.CaptureFixture[str]) -> None:
    store = Store.open(directory)
    assert verify.main([str(directory)]) == 1
    in_use, other_way = capsys.readouterr().err.splitlines()
    assert in_use.startswith(f"zkstore verify: {directory}: in use by pid ")
    assert other_way == f"`zkstore inspect {directory} verify` checks it while its server runs"
    store.close()


def test_an_unreadable_directory_does_not_suggest_another_command(
    directory: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def refused(*_: object, **__: object) -> None:
        raise DirectoryUnusableError("cannot be read", where=directory) from PermissionError()

    monkeypatch.setattr(verify, "verify_identified", refused)
    monkeypatch.setattr(os, "access", lambda *_: False)  # tests may run as root, who may read everything
    assert verify.main([str(directory)]) == 1
    assert capsys.readouterr().err == f"zkstore verify: {directory}: cannot be read\n"


def test_a_path_that_is_not_a_directory_is_reported(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert verify.main([str(tmp_path / "nowhere")]) == 1
    assert "nowhere" in capsys.readouterr().err
    (tmp_path / "backup").touch()
    assert verify.main([str(tmp_path / "backup")]) == 1
    assert "this file is empty" in capsys.readouterr().err


def test_a_backup_is_checked_and_saved_from_like_a_directory(
    directory: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "all.zkb"
    with open_source(directory) as source, path.open("wb") as file:
        backup_writer.write(source, file, with_history=True)
    assert verify.main([str(path)]) == 0
    assert capsys.readouterr().out.startswith("all is well: 1 segment with 2 txns, 2 checkpoints")
    content = bytearray(path.read_bytes())
    content[30] ^= 1  # in the first block, of the tree before the log
    path.write_bytes(content)
    assert verify.main([str(path)]) == 1
    assert f"{path}: the checksum of the block" in capsys.readouterr().out
    assert verify.main([str(path), "--repair-to", str(tmp_path / "new")]) == 0
    assert "6 znodes" in capsys.readouterr().out


def test_intact_data_is_saved_into_a_new_directory(
    directory: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    new = tmp_path / "new"
    assert verify.main([str(directory), "--repair-to", str(new)]) == 0
    out = capsys.readouterr().out
    assert f"saved into {new}: " in out
    assert out.endswith(f"make {new} the server's data directory, without a dataLogDir\nnothing was left out\n")
    assert verify.main([str(new)]) == 0
    capsys.readouterr()
    assert verify.main([str(directory), "--repair-to", str(new)]) == 1
    assert "this directory is not empty" in capsys.readouterr().err


def test_damage_names_the_repair_command_which_reports_what_it_left_out(
    directory: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    log = directory / "log" / "data.mdb"
    content = bytearray(log.read_bytes())
    content[content.index(b"zkS\x01") + 60] ^= 1
    log.write_bytes(content)
    assert verify.main([str(directory)]) == 1
    assert f"zkstore verify {directory} --repair-to NEWDIR" in capsys.readouterr().out
    assert verify.main([str(directory), "--repair-to", str(tmp_path / "new"), "--json"]) == 1
    value = json.loads(capsys.readouterr().out)
    assert value["left_out"]["damage"]


def test_a_repair_counts_what_it_could_read_after_the_damage(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    store, history = Store.open(tmp_path / "data"), History()
    store.recover()
    store.append([history.add(create(path), epoch=0) for path in (b"/a", b"/damaged", b"/c")])
    store.close()
    log = tmp_path / "data" / "log" / "data.mdb"
    log.write_bytes(log.read_bytes().replace(b"/damaged", b"/DAMAGED"))
    assert verify.main([str(tmp_path / "data"), "--repair-to", str(tmp_path / "new")]) == 1
    assert "; readable, but not applied: 1 segment with 1 txn\n" in capsys.readouterr().out


def test_a_directory_in_use_is_not_repaired(
    directory: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    store = Store.open(directory)
    assert verify.main([str(directory), "--repair-to", str(tmp_path / "new")]) == 1
    assert "Keep it running" in capsys.readouterr().err
    assert not (tmp_path / "new").exists()
    store.close()


@pytest.mark.parametrize("has_log", [True, False])
def test_a_member_is_told_to_start_empty_and_nothing_else(
    directory: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str], has_log: bool
) -> None:
    store = Store.open(directory)
    checkpoint(store.recover().tree, store)
    store.take_snapshot()
    store.log.set_ensemble_id(bytes(range(16)))
    store.close()
    if has_log:
        (directory / "log" / "data.mdb").unlink()
    else:
        shutil.rmtree(directory / "log")
    with pytest.raises(DamageError) as refused:
        Store.open(directory, has_peers=True)
    texts = [str(refused.value)]
    for flags in ([], ["--repair-to", str(tmp_path / "new")]):
        assert verify.main([str(directory), *flags]) == 1
        texts.append(capsys.readouterr().out)
    for text in texts:
        assert "move everything but myid" in text
        assert not re.search("restore|backup|--repair-to|--data-dir", text, re.IGNORECASE)
