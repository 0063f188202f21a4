import errno
import json
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.offline.apache import incidents
from tests.offline.apache.incidents import NEW_LOG, OLD_LOG, OLD_SNAPSHOT, SNAPSHOT
from tests.offline.inspection.command_line import run
from tools.harness.fake_apache import formats
from zkstore.cli import export, import_, verify
from zkstore.errors import DamageError, DirectoryUnusableError
from zkstore.offline.apache import importing, layout, log_index

Capture = pytest.CaptureFixture[str]


def test_files_are_found_by_their_content_and_useless_ones_by_their_name(tmp_path: Path) -> None:
    files = {"snapshot.9": formats.snapshot(), "kept": formats.snapshot(), "log.1.bak": formats.log([])}
    files |= {"snapshot.a": b"", "log.xyz": b"text", "other": b"text"}
    found = layout.find(formats.place(tmp_path, files))
    assert [file.name for file in (*found.snapshots, *found.logs)] == ["kept", "snapshot.9", "log.1.bak"]
    assert [file.name for file in found.unread] == ["log.xyz", "snapshot.a"]


def test_the_version_directory_itself_may_be_given_and_the_logs_may_be_elsewhere(tmp_path: Path) -> None:
    formats.place(tmp_path / "data", {"snapshot.0": formats.snapshot(), "currentEpoch": b"4", "acceptedEpoch": b"5\n"})
    formats.place(tmp_path / "log", {"log.1": formats.log([])})
    for root in (tmp_path / "data", tmp_path / "data" / "version-2"):
        files = layout.find(root, tmp_path / "log")
        assert (len(files.snapshots), len(files.logs)) == (1, 1)
        assert files.homes is not None
        assert layout.epochs_in(files.homes.snapshots) == (5, 4)


def test_an_import_names_a_directory_of_another_kind(tmp_path: Path) -> None:
    root, new = tmp_path / "old", tmp_path / "new"
    with pytest.raises(DirectoryUnusableError, match="old: there is no such file or directory"):
        importing.import_directory(root, new)
    (root / "version-3").mkdir(parents=True)
    with pytest.raises(DirectoryUnusableError, match=r"not the data directory of an Apache.*version-2/ in it"):
        importing.import_directory(root, new)
    for name in ("zookeeper.properties", "zoo.cfg"):
        (root / name).write_text("dataDir=/var/lib/zookeeper")
        with pytest.raises(DirectoryUnusableError, match=rf"Name the {name} in it, which says where the data is"):
            importing.import_directory(root, new)
    (root / "format").write_text("{}")
    with pytest.raises(DirectoryUnusableError, match="a data directory of zkstore already"):
        importing.import_directory(root, new)
    with pytest.raises(DirectoryUnusableError, match="none: there is no such file or directory"):
        importing.import_directory(incidents.member(root), new, log_directory=tmp_path / "none")


@pytest.mark.parametrize("link", ["data", "data/version-2"])
def test_a_link_to_an_unmounted_disk_is_reported(tmp_path: Path, link: str) -> None:
    (tmp_path / link).parent.mkdir(exist_ok=True)
    (tmp_path / link).symlink_to("/nowhere/zookeeper")
    with pytest.raises(DirectoryUnusableError, match=r"a link to /nowhere/zookeeper, and nothing is there"):
        layout.find(tmp_path / "data")


@pytest.mark.parametrize("content", [b"", b"x", b"-1", b"\xff", b"4294967296"])
def test_a_non_numeric_epoch_is_damage(tmp_path: Path, content: bytes) -> None:
    formats.place(tmp_path, {"currentEpoch": content})
    with pytest.raises(DamageError, match="currentEpoch: this should hold the number of an epoch"):
        layout.epochs_in(tmp_path / "version-2")


def assert_finding(root: Path, text: str, capsys: Capture) -> None:
    capsys.readouterr()
    assert verify.main([str(root), "--json"]) == 1
    assert any(text in each["message"] for each in json.loads(capsys.readouterr().out)["findings"])
    assert import_.main([str(root), str(root.parent / "new")]) == 1
    assert text in capsys.readouterr().err
    assert not (root.parent / "new").exists()


@pytest.mark.parametrize("name", [OLD_SNAPSHOT, SNAPSHOT, OLD_LOG, NEW_LOG, "currentEpoch"])
@pytest.mark.parametrize("put", [Path.mkdir, os.mkfifo, lambda file: file.symlink_to("gone"), None])
def test_a_file_that_cannot_be_opened_is_a_finding(
    name: str, put: Callable[[Path], None] | None, tmp_path: Path, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    root = incidents.member(tmp_path / "data")
    file, open_path = root / "version-2" / name, Path.open

    def deny(path: Path, *arguments: Any, **options: Any) -> Any:
        if path == file:
            raise PermissionError(errno.EACCES, "Permission denied", str(path))
        return open_path(path, *arguments, **options)

    if put is None:
        monkeypatch.setattr(Path, "open", deny)
    else:
        file.unlink()
        put(file)
    assert_finding(root, str(file), capsys)
    code, out, _ = run([str(root), "ls"])
    assert (code, "n1" in out.split()) == (1, True)


def test_a_read_error_within_a_log_is_a_finding(
    tmp_path: Path, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    read_blocks = log_index.read_blocks

    def failing(file: Path, *arguments: Any) -> Any:
        if file.name == NEW_LOG:
            raise OSError(errno.EIO, "Input/output error")
        return read_blocks(file, *arguments)

    monkeypatch.setattr(log_index, "read_blocks", failing)
    assert_finding(incidents.member(tmp_path / "data"), "after the txn 0x200000008: Input/output error", capsys)


def test_a_broken_link_in_place_of_myid_is_a_finding(tmp_path: Path, capsys: Capture) -> None:
    (incidents.member(tmp_path) / "myid").unlink()
    (tmp_path / "myid").symlink_to("gone")
    assert verify.main([str(tmp_path)]) == 1
    assert '"myid file is missing"' in capsys.readouterr().out


def test_a_log_under_a_name_without_a_zxid_is_a_finding(tmp_path: Path, capsys: Capture) -> None:
    root = incidents.member(tmp_path / "data")
    (root / "version-2" / NEW_LOG).unlink()
    assert_finding(formats.place(root, {f"{NEW_LOG}-old.zst": b"\x28\xb5\x2f\xfd"}), f"{NEW_LOG}-old.zst", capsys)


def test_a_directory_without_its_newest_logs_is_a_finding(tmp_path: Path, capsys: Capture) -> None:
    data, _ = incidents.Incident({"log.4f": None, "log.1": None}, sample="plain").write(tmp_path)
    assert_finding(data, "there is no log, so any later writes are missing", capsys)
    (tmp_path / "logs").mkdir()
    assert verify.main([str(data), "--log-directory", str(tmp_path / "logs")]) == 1
    assert "logs: there is no log" in capsys.readouterr().out
    assert run([str(data), "ls", "--log-directory", str(tmp_path / "logs")])[0] == 1
    formats.place(data, {"log.1": formats.log([formats.body(1, formats.CREATE_SESSION, formats.i32(4000))])})
    assert_finding(data, "the logs end at 0x1, before the snapshot of 0x4e", capsys)


def test_a_server_without_a_log_is_imported_as_advised_and_nothing_is_said_to_be_missing(
    tmp_path: Path, capsys: Capture
) -> None:
    data, _ = incidents.Incident({"log.4f": None, "log.1": None}, sample="plain").write(tmp_path)
    assert import_.main([str(data), str(tmp_path / "own")]) == 1
    told = capsys.readouterr().err
    assert "unless the server is new, or was sent this snapshot" in told and "--up-to 0x4e" in told
    assert import_.main([str(data), str(tmp_path / "own"), "--up-to", "0x4e"]) == 0
    assert "missing" not in "".join(capsys.readouterr())


@pytest.mark.parametrize(
    ("number", "has_snapshot", "is_whole"), [(13, False, True), (13, True, True), (14, False, False), (14, True, False)]
)
def test_an_empty_last_log_is_only_a_warning_if_its_name_continues_the_txns(
    tmp_path: Path, capsys: Capture, number: int, has_snapshot: bool, is_whole: bool
) -> None:
    files = {f"log.{incidents.EPOCH + number:x}": b""}
    files |= {f"snapshot.{incidents.EPOCH + 12:x}": incidents.tree(12)} if has_snapshot else {}
    root = formats.place(incidents.member(tmp_path / "data"), files)
    assert import_.main([str(root), str(tmp_path / "own")]) == (0 if is_whole else 1)
    assert " is empty" in capsys.readouterr().err
    assert (tmp_path / "own").exists() == is_whole


def test_an_export_needs_no_log(tmp_path: Path) -> None:
    assert import_.main([str(incidents.member(tmp_path / "data")), str(tmp_path / "own")]) == 0
    assert export.main(["--format", "apache", str(tmp_path / "own"), str(tmp_path / "out")]) == 0
    assert verify.main([str(tmp_path / "out")]) == import_.main([str(tmp_path / "out"), str(tmp_path / "back")]) == 0
