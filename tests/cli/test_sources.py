"""Every command, and a test server, opens every kind of source, and no copy silently lacks writes."""

import gzip
import json
import shutil
import sqlite3
import zipfile
from contextlib import chdir, closing
from pathlib import Path

import pytest

from tests.offline.apache import incidents
from tests.offline.apache.incidents import INCIDENTS, SAMPLES
from zkstore.cli.main import main as zkstore
from zkstore.client import connect_blocking
from zkstore.offline.any_source import open_any
from zkstore.offline.apache.past_trees import PastTree
from zkstore.offline.apache.source import ApacheSource
from zkstore.testing import Server, ServerFailedError

FOLDERS = ["data", "snapshot-folder", "apache"]
FILES = ["Copy of data (1)", "monday.zkb", "apache.snap"]
ARCHIVES = [f"{name}.{suffix}" for name in FOLDERS + FILES for suffix in ("tar.gz", "zip")] + [f"{n}.gz" for n in FILES]
UNLIKE_AN_IMPORT = {
    "there is no snapshot": 1,
    "a damaged log was renamed": 1,  # An import goes by the names of files, and leaves this one out.
    "the first snapshot is cut, and there is no other": 0,  # The digest in the log proves the tree.
}
"""The exit codes of the restores that end otherwise than an import."""
COPIERS = [["backup"], ["restore"], ["export", "--format=apache"], ["export", "--format=jsonl"]]


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.fixture(scope="module")
def sources(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with one tree in every form."""
    root = tmp_path_factory.mktemp("sources")
    with Server(root / "data") as server:
        with connect_blocking(server.address) as client:
            client.create("/colour", b"blue")
        server.stop()
    shutil.copytree(max(root.glob("data/snapshots/*")), root / "snapshot-folder")
    shutil.copy(root / "snapshot-folder/data.mdb", root / FILES[0])
    assert zkstore(["backup", f"{root}/data", f"{root}/monday.zkb"]) == 0
    assert zkstore(["export", "--format=apache", f"{root}/data", f"{root}/apache"]) == 0
    shutil.copy(max(root.glob("apache/version-2/snapshot.*")), root / "apache.snap")
    for name in FOLDERS + FILES:
        shutil.make_archive(str(root / name), "gztar", root, name)
        with chdir(root):
            zipfile.main(["--create", f"{name}.zip", name])
    for name in FILES:
        (root / f"{name}.gz").write_bytes(gzip.compress((root / name).read_bytes()))
    return root


def digest_of(name: str) -> int:
    with open_any(Path(name)) as (source, _):
        return source.view().digest


@pytest.mark.parametrize(
    "name", [*FILES, *(pytest.param(each, marks=pytest.mark.thorough) for each in (*FOLDERS, *ARCHIVES))]
)
def test_every_command_opens_every_source(name: str, sources: Path, capsys: pytest.CaptureFixture[str]) -> None:
    source = str(sources / name)
    assert zkstore(["inspect", source, "get", "/colour"]) == 0
    assert "blue" in capsys.readouterr().out
    assert zkstore(["verify", source]) == 0
    for command, out in zip(COPIERS, ["backup", "restored", "apache", "lines"], strict=True):
        assert zkstore([*command, source, out]) == 0
    for copy in (source, "backup", "restored", "apache"):
        assert zkstore(["diff", copy, f"{sources}/data"]) == 0
    assert "blue" in [json.loads(line).get("data") for line in Path("lines").read_text().splitlines()]
    assert zkstore(["export", "--format=sqlite", source, "db"]) == 0
    with closing(sqlite3.connect("db")) as database:
        assert ("/colour",) in database.execute("SELECT path FROM znodes").fetchall()
    with Server(restore=source) as server, connect_blocking(server.address) as client:
        assert client.get("/colour")[0] == b"blue"


@pytest.mark.parametrize(
    "name",
    ["plain/data", "ensemble/data", "gz/data/version-2/snapshot.0.gz", "snappy/data/version-2/snapshot.4e.snappy"],
)
def test_copies_of_what_apache_wrote_are_intact(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    for command, *flags in COPIERS[:3]:
        assert zkstore([command, *flags, str(SAMPLES / name), command]) == 0
        assert ("any writes after" in capsys.readouterr().err) == ("snapshot" in name)
    assert zkstore(["verify", "backup"]) == zkstore(["verify", "restore"]) == 0
    assert zkstore(["diff", str(SAMPLES / name), "backup"]) == zkstore(["diff", "backup", "export"]) == 0


@pytest.mark.thorough
@pytest.mark.parametrize("name", [name for name in INCIDENTS if name not in UNLIKE_AN_IMPORT])
def test_a_restore_judges_apaches_files_as_an_import_does(name: str, tmp_path: Path) -> None:
    data, logs = INCIDENTS[name].write(tmp_path)
    words = [str(data), f"--log-directory={logs}"]
    code = zkstore(["import", *words, "imported"])
    assert zkstore(["restore", *reversed(words), "restored"]) == code
    if code:
        assert not Path("restored").exists()
    else:
        assert digest_of("restored") == digest_of("imported")


@pytest.mark.parametrize(("name", "code"), UNLIKE_AN_IMPORT.items())
def test_a_restore_goes_by_what_the_content_proves(name: str, code: int, tmp_path: Path) -> None:
    data, _ = INCIDENTS[name].write(tmp_path)
    assert zkstore(["restore", str(data), "restored"]) == code
    if not code:
        assert digest_of("restored") == digest_of(str(SAMPLES / "plain/data"))


@pytest.mark.parametrize("flaw", ["changed while", "there is no log", "is fuzzy"])
def test_apaches_files_that_may_lack_writes_are_copied_only_on_request(
    flaw: str, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    source = incidents.member(tmp_path / "zk")
    best_tree = ApacheSource.best_tree

    def beside_a_writer(self: ApacheSource, zxid: int) -> PastTree:
        with (source / "version-2" / incidents.NEW_LOG).open("ab") as log:
            log.write(bytes(64))
        return best_tree(self, zxid)

    if flaw == "changed while":
        monkeypatch.setattr(ApacheSource, "best_tree", beside_a_writer)
    elif flaw == "is fuzzy":
        source = tmp_path / incidents.SNAPSHOT
        source.write_bytes(incidents.tree(6))
    else:
        for log in list(source.glob("*/log.*")):
            log.unlink()

    for number, command in enumerate(COPIERS):
        assert zkstore([*command, str(source), str(number)]) == 1
        assert flaw in capsys.readouterr().err
        assert not Path(str(number)).exists()
        assert zkstore([*command, "--allow-stale", str(source), str(number)]) == 0
    with pytest.raises(ServerFailedError, match=flaw):
        Server(restore=source)
    assert zkstore(["export", "--format=sqlite", str(source), "db"]) == 0


def test_a_backup_does_not_pretend_to_hold_apaches_history(capsys: pytest.CaptureFixture[str]) -> None:
    assert zkstore(["backup", "--history", str(SAMPLES / "plain/data"), "out"]) == 1
    assert "Leave out --history" in capsys.readouterr().err


@pytest.mark.parametrize("name", ["data.zip", "apache"])
def test_files_of_unknown_age_push_no_backup_out_of_a_rotation(name: str, sources: Path) -> None:
    assert zkstore(["backup", "--keep=1", str(sources / name), "backups"]) == 1
    assert not list(Path().glob("backups/*.zkb"))


@pytest.mark.parametrize("name", [*FILES, "data.tar.gz", "monday.zkb.zip", "snapshot-folder/data.mdb"])
def test_a_truncated_file_is_not_copied_and_no_member_is_blamed(
    name: str, sources: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = Path(name)
    file.parent.mkdir(exist_ok=True)
    file.write_bytes(incidents.half((sources / name).read_bytes()))
    assert zkstore(["verify", name]) == 1
    for command in COPIERS:
        assert zkstore([*command, name, "out"]) == 1
        assert not Path("out").exists()
    assert "myid" not in "".join(capsys.readouterr())


def test_a_restore_onto_a_running_server_says_to_stop_it(sources: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with Server() as server:
        assert zkstore(["restore", f"{sources}/monday.zkb", str(server.data_dir)]) == 1
    assert "stop the server that runs on this one (pid " in capsys.readouterr().err
