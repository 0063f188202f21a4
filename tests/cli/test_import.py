import gzip
import io
import json
import os
import re
import subprocess
import sys
import tarfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.interop.processes import ENVIRONMENT
from tools.harness.fake_apache import formats
from tools.harness.fake_apache.server import Server
from zkstore.cli import import_, main
from zkstore.cli.common.start_advice import start_advice
from zkstore.common.progress import Progress
from zkstore.errors import StorageError
from zkstore.offline.apache import importing
from zkstore.offline.apache.importing import Recovery
from zkstore.offline.apache.layout import ApacheFiles
from zkstore.offline.inspection.backup_file import MAGIC
from zkstore.storage.store import Store

SESSION = 0x0100000000000001


def bodies() -> list[bytes]:
    return [
        formats.body(1, formats.CREATE_SESSION, formats.i32(30_000), session_id=SESSION),
        formats.body(2, formats.CREATE, formats.create("/a", b"x", formats.OPEN, 1), session_id=SESSION),
        formats.body(3, formats.CREATE, formats.create("/e", b"", formats.OPEN, 2, ephemeral=True), session_id=SESSION),
        formats.body(4, formats.CREATE, formats.create("/orphan", b"", formats.OPEN, 3, ephemeral=True), session_id=9),
    ]


def source(root: Path) -> Path:
    return formats.place(root, {"snapshot.0": formats.snapshot(), "log.1": formats.log(bodies())})


def test_the_summary_lists_the_source_and_what_was_imported_or_skipped(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    root = source(tmp_path / "apache")
    (root / "myid").write_text("1")
    (root / "version-2" / "snapshot.2").write_bytes(b"ZK")
    assert main.main(["import", str(root), str(tmp_path / "new")]) == 0
    shown = capsys.readouterr()
    cut = f"{root}/version-2/snapshot.2: the file is truncated: it ends at byte 2"
    assert shown.err == f"zkstore import: warning: {cut}\n"
    assert shown.out.splitlines() == [
        f"imported into {tmp_path}/new: 6 znodes, 1 session, as of zxid 0x4",
        "from snapshot.0, log.1, 4 txns replayed",
        "left out: ephemerals of sessions that are gone: /orphan",
        "left out: myid; put it there yourself if the new server is to have this number",
        *start_advice("imported", "--data-dir", f"{tmp_path}/new").splitlines(),
        f"the directory was made, but a file of the source is damaged or missing: {cut}",
    ]
    store = Store.open(tmp_path / "new")
    assert store.recover().tree.ephemerals == {SESSION: {b"/e": None}}
    store.close()


def test_the_summary_is_available_as_json(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert import_.main([str(source(tmp_path / "apache")), str(tmp_path / "new"), "--json", "--up-to", "0x3"]) == 0
    found = json.loads(capsys.readouterr().out)
    assert (found["znodes"], found["sessions"], found["zxid"], found["txns"]) == (6, 1, "0x3", 3)
    assert found["left_out"] == []


def test_a_member_of_an_ensemble_comes_with_its_epochs_and_a_warning(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    root = source(tmp_path / "apache")
    (root / "version-2" / "currentEpoch").write_text("4")
    (root / "version-2" / "acceptedEpoch").write_text("5")
    assert import_.main([str(root), str(tmp_path / "new")]) == 0
    assert "note: the server was a member of an ensemble" in capsys.readouterr().out
    store = Store.open(tmp_path / "new")
    assert store.log.epochs == (5, 4)
    store.close()


def test_a_source_without_logs_is_imported_only_on_request(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    root = formats.place(tmp_path / "apache", {"snapshot.9": formats.snapshot()})
    assert import_.main([str(root), str(tmp_path / "new")]) == 1
    assert re.search("If there is a dataLogDir, give --log-directory.* --up-to 0x9 ", capsys.readouterr().err)
    assert import_.main([str(root), str(tmp_path / "new"), "--up-to", "0x9"]) == 0


def test_logs_are_read_from_the_given_directory(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    formats.place(tmp_path / "data", {"snapshot.0": formats.snapshot()})
    formats.place(tmp_path / "log", {"log.1": formats.log(bodies())})
    arguments = [str(tmp_path / "data"), str(tmp_path / "new"), "--log-directory", str(tmp_path / "log")]
    assert import_.main(arguments) == 0
    assert "as of zxid 0x4" in capsys.readouterr().out


def test_a_configuration_may_be_named_in_place_of_its_directories(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    formats.place(tmp_path / "data", {"snapshot.0": formats.snapshot()})
    formats.place(tmp_path / "log", {"log.1": formats.log(bodies())})
    config, new = tmp_path / "zoo.cfg", tmp_path / "my new"
    config.write_text(f"tickTime=2000\ndataDir={tmp_path}/data\ndataLogDir={tmp_path}/log\n")
    assert import_.main([str(config), str(new)]) == 0
    shown = capsys.readouterr().out
    assert "as of zxid 0x4" in shown
    assert f"with its zoo.cfg or flags, and --data-dir '{new}' --data-log-dir '{new}'\n" in shown
    config.write_text("tickTime=2000\n")
    assert import_.main([str(config), str(tmp_path / "newer")]) == 1
    assert "zoo.cfg: this file names no dataDir" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("zookeeper.properties", "# as others name it\ndataDir=apache\nclientPort=2181\n"),
        ("zoo.cfg", "\ufeffdataDir=apache\r\n"),
        ("zoo.cfg", "dataDir = 'apache'  # the data\n"),
        ("zkstore.TOML", 'data_dir = "apache"\n'),
        ("zookeeper.txt", "tickTime=2000\ndataDir=apache\n"),
    ],
)
def test_a_configuration_may_have_any_name_and_stand_beside_its_directory(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], name: str, text: str
) -> None:
    source(tmp_path / "apache")
    (tmp_path / name).write_text(text, newline="")
    assert import_.main([str(tmp_path / name), str(tmp_path / "new")]) == 0
    shown = capsys.readouterr().out
    assert "as of zxid 0x4" in shown
    assert f"with its zoo.cfg or flags, and --data-dir {tmp_path / 'new'}\n" in shown


def test_an_unfilled_placeholder_path_is_reported_with_its_line(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "zoo.cfg").write_text("tickTime=2000\ndataDir=${data}\n")
    assert import_.main([str(tmp_path / "zoo.cfg"), str(tmp_path / "new")]) == 1
    assert "zoo.cfg:2: dataDir=${data}: give the path of a directory as it is" in capsys.readouterr().err


def test_a_cut_log_is_refused_but_one_that_a_crash_has_torn_is_not(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    root, cut = source(tmp_path / "apache"), formats.log(bodies(), padding=0)[:-5]
    formats.place(root, {"log.1": cut})
    assert import_.main([str(root), str(tmp_path / "new")]) == 1
    assert "give --up-to 0x3" in capsys.readouterr().err
    assert import_.main([str(root), str(tmp_path / "new"), "--up-to", "0x3"]) == 0
    formats.place(root, {"log.1": cut + bytes(99)})
    assert import_.main([str(root), str(tmp_path / "torn")]) == 0


def test_compressed_logs_are_read_and_unexpected_names_are_reported(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    files = {
        "snapshot.0": formats.snapshot(),
        "log.1": formats.log(bodies()[:2]),
        "log.1.gz": b"an old copy",
        "log.3.gz": gzip.compress(formats.log(bodies()[2:])),
        "log.5.zst": b"",
    }
    root = formats.place(tmp_path / "apache", files)
    assert import_.main([str(root), str(tmp_path / "new")]) == 1
    assert "log.5.zst may be newer than all that was read" in capsys.readouterr().err
    assert import_.main([str(root), str(tmp_path / "new"), "--up-to", "4"]) == 0
    shown = capsys.readouterr().out
    assert "from snapshot.0, log.1, log.3.gz, 4 txns replayed" in shown
    assert "left out: log.5.zst: ZooKeeper writes no files with such names" in shown
    (root / "version-2" / "log.3.gz").write_bytes(files["log.3.gz"][:-9])
    assert import_.main([str(root), str(tmp_path / "newer")]) == 1
    assert "log.3.gz: this is a gzip archive that cannot be read to its end" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("spoil", "complaint"),
    [
        ({"log.1": b"ZKSN" + formats.log(bodies())[4:]}, "log.1 has a damaged header"),
        ({"snapshot.0": b"ZKLG" + bytes(60)}, "snapshot.0: this does not begin as a snapshot does"),
        ({"snapshot.0": b""}, "snapshot.0: the file is truncated"),
        ({"log.1": formats.log([*bodies()[:2], *bodies()[3:]])}, "lacks the changes of the txns between 0x2 and 0x4"),
        ({"acceptedEpoch": b"?"}, "acceptedEpoch: this should hold the number of an epoch"),
    ],
)
def test_bad_input_is_one_line_and_nothing_is_written(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], spoil: dict[str, bytes], complaint: str
) -> None:
    root = formats.place(source(tmp_path / "apache"), spoil)
    assert import_.main([str(root), str(tmp_path / "new")]) == 1
    shown = capsys.readouterr()
    assert shown.out == ""
    assert shown.err.startswith("zkstore import: ")
    assert shown.err.count("\n") == 1
    assert complaint in shown.err
    assert not (tmp_path / "new").exists()


def test_existing_data_is_never_overwritten(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    root = source(tmp_path / "apache")
    (tmp_path / "new").mkdir()
    (tmp_path / "new" / "mine").write_text("")
    assert import_.main([str(root), str(tmp_path / "new")]) == 1
    assert "not empty (mine), and nothing is ever overwritten" in capsys.readouterr().err


def test_a_server_that_writes_meanwhile_is_noticed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    root = source(tmp_path / "apache")
    recover = importing.recover

    def busy(files: ApacheFiles, progress: Progress, **options: Any) -> Recovery:
        found = recover(files, progress, **options)
        formats.place(root, {"log.5": b""})
        return found

    monkeypatch.setattr(importing, "recover", busy)
    with pytest.raises(StorageError, match="the files changed while they were read"):
        importing.import_directory(root, tmp_path / "new")
    assert not (tmp_path / "new").exists()


def archived() -> bytes:
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w") as archive:
        archive.addfile(tarfile.TarInfo("version-2/snapshot.0"))
    return content.getvalue()


def test_an_empty_source_is_reported_with_the_accepted_kinds(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert import_.main([str(tmp_path / "tree.jsonl"), str(tmp_path / "new")]) == 1
    assert "its zoo.cfg, or a tree in JSON lines" in capsys.readouterr().err


def test_files_of_other_kinds_are_told_apart(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    for name, content, complaint in (
        ("backup", MAGIC + b"1\n", "this is a backup of zkstore. Restore it with `zkstore restore`"),
        ("log.1", formats.log([]), "this is one file of an Apache ZooKeeper server"),
        ("snapshot.0", formats.snapshot(), "this is one file of an Apache ZooKeeper server"),
        ("packed", gzip.compress(formats.snapshot()), "this is one file of an Apache ZooKeeper server"),
        ("data.tar.gz", gzip.compress(archived()), "data.tar.gz: this is a tar archive. Unpack it, and name the"),
        ("data.tar", archived(), "this is a tar archive"),
        ("data.zip", b"PK\x03\x04rest", "this is a zip archive"),
        ("other", b"other", "the first line does not say"),
    ):
        (tmp_path / name).write_bytes(content)
        assert import_.main([str(tmp_path / name), str(tmp_path / "new")]) == 1
        assert complaint in capsys.readouterr().err


@pytest.mark.parametrize("pack", [bytes, gzip.compress])
def test_a_lone_snapshot_is_enough_if_there_were_no_concurrent_writes(
    pack: Callable[[bytes], bytes], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The snapshot comes from the admin command `snapshot`, and may have any name."""
    server = Server(3)
    server.run(20)
    kept, new = tmp_path / "monday", str(tmp_path / "new")
    (tmp_path / "log.txt").write_text("the backup's own")
    kept.write_bytes(pack(server.snapshot(12, 20)))
    assert import_.main([str(kept), new]) == 1
    assert "monday: somebody wrote while this snapshot was taken" in capsys.readouterr().err
    kept.write_bytes(pack(server.snapshot(20, 20)))
    assert import_.main([str(kept), new, "--up-to", "3"]) == 1
    assert "for the directory of an Apache server" in capsys.readouterr().err
    assert import_.main([str(kept), new]) == 0
    shown = capsys.readouterr().out
    assert "as of zxid 0x14\nfrom monday, 0 txns replayed\nnote: what the server has written since" in shown
    (tmp_path / "version-2").mkdir()
    assert import_.main([str(kept.rename(tmp_path / "version-2" / "snapshot.14")), str(tmp_path / "newer")]) == 1
    assert "this is one file of an Apache ZooKeeper server, and all of them" in capsys.readouterr().err


@pytest.mark.parametrize("pack", [bytes, gzip.compress])
def test_lines_may_come_through_a_pipe(
    pack: Callable[[bytes], bytes], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    pipe, sink = os.pipe()
    os.write(sink, pack(b'{"format": "zkstore tree", "version": 1, "zxid": "0x1"}\n{"path": "/a"}\n'))
    os.close(sink)
    assert import_.main([f"/dev/fd/{pipe}", str(tmp_path / "new")]) == 0
    os.close(pipe)
    assert ": 5 znodes" in capsys.readouterr().out


def test_a_dash_is_standard_input(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "zkstore", "import", "-", str(tmp_path / "new")]
    lines = b'{"format": "zkstore tree", "version": 1, "zxid": "0x1"}\n{"path": "/\xc3\xbc"}\n{"path": "/\xc3\xbc"}\n'
    run = subprocess.run(command, input=lines, capture_output=True, env=ENVIRONMENT, check=False)
    assert run.returncode == 1
    assert "/dev/stdin: line 3 is neither a session nor a znode ('/ü' appears in two lines)" in run.stderr.decode()


def test_invalid_options_are_refused(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    lines = tmp_path / "tree.jsonl"
    lines.write_text('{"format": "zkstore tree", "version": 1, "zxid": "0x1"}\n')
    assert import_.main([str(lines), str(tmp_path / "new"), "--up-to", "1"]) == 1
    assert "Leave them out" in capsys.readouterr().err
    with pytest.raises(SystemExit) as caught:
        import_.main([str(lines), str(tmp_path / "new"), "--up-to", "tomorrow"])
    assert caught.value.code == 2
    assert "'tomorrow' is not a zxid; write one such as 0x10000002a" in capsys.readouterr().err


@pytest.mark.parametrize("arguments", [["apache"], ["apache", "--up-to", "0x3"], ["tree.jsonl"]])
def test_clients_that_have_seen_what_was_not_imported_can_come_back(tmp_path: Path, arguments: list[str]) -> None:
    source(tmp_path / "apache")
    (tmp_path / "tree.jsonl").write_text('{"format": "zkstore tree", "version": 1, "zxid": "0x3"}\n')
    name, *options = arguments
    assert import_.main([str(tmp_path / name), str(tmp_path / "new"), *options]) == 0
    store = Store.open(tmp_path / "new")
    assert store.log.discarded_zxids == ((0, 0) if arguments == ["apache"] else (3, 1001 << 32))
    store.close()


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_lines_are_no_configuration_though_a_znode_holds_one(tmp_path: Path, encoding: str) -> None:
    lines = '{"format": "zkstore tree", "version": 1, "zxid": "0x1"}\n{"path": "/hbase", "data": "dataDir=/old"}\n'
    (tmp_path / "tree.jsonl").write_text(lines, encoding)
    assert import_.main([str(tmp_path / "tree.jsonl"), str(tmp_path / "new")]) == 0


@pytest.mark.parametrize("name", ["apache", "downloaded"])
def test_a_tree_that_fails_its_digest_is_taken_as_it_is_with_the_advised_flag(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], name: str
) -> None:
    nodes, new = [*formats.RESERVED, formats.node("/a", b"kept")], tmp_path / "new"
    first = formats.body(1, formats.CREATE_SESSION, formats.i32(30_000), digest=12345)
    formats.place(tmp_path / "apache", {"snapshot.0": formats.snapshot(nodes), "log.1": formats.log([first])})
    (tmp_path / "downloaded").write_bytes(formats.snapshot(nodes, digest=(1, 12345), last_zxid=1))
    command = ["import", str(tmp_path / name), str(new)]
    assert main.main(command) == 1
    [flag] = re.findall(r"(--[\w-]+) to take (?:it|the tree) as it is", capsys.readouterr().err)
    later = formats.body(2, formats.CREATE, formats.create("/meanwhile", b"paid", formats.OPEN, 1))
    formats.place(tmp_path / "apache", {"log.1": formats.log([first, later])})  # Nobody writes to a download.
    assert main.main([*command, flag]) == 0
    assert "digest" in capsys.readouterr().err
    assert main.main(["inspect", str(new), "get", "/meanwhile"]) == int(name == "downloaded")
    assert main.main(["verify", str(new)]) == main.main(["inspect", str(new), "get", "/a"]) == 0
    assert "kept" in capsys.readouterr().out.split()
