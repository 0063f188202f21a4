"""A power cut leaves an ensemble's keys, settings and program whole: those from before a change, or from after it."""

import shutil
import subprocess
import zipfile
from contextlib import ExitStack
from pathlib import Path

import pytest

from tools.crash.powercut.operations import power_cuts
from zkstore.control import local_ensemble
from zkstore.provisioning import unpack
from zkstore.provisioning.changes import Changes
from zkstore.storage.durable_files import sync_directory, sync_file

INSTALLER = Path(unpack.__file__).with_name("files") / "install.sh"

# The recorder sees only this process. So the shell stops at each `sync` and `mv`, and lets the test repeat its work.
ON_A_TEST_HOST = """
conf=etc/zkstore data=var/zkstore last_change=etc/zkstore-change changed=zoo.cfg
originals=$conf/.installed new=$conf/.new former=$conf/.former
chown() { :; }
sync() { echo sync "$@"; read -r _; }
mv() { echo mv "$@"; read -r _; command mv "$@"; }
mkdir $former
"""
WITHOUT_DIRECTORY_SYNCS = 'sync() { [ ! -d "$1" ] && echo sync "$@" && read -r _; }'


def texts_in(folder: Path) -> dict[str, str]:
    return {str(path.relative_to(folder)): path.read_text() for path in folder.rglob("*") if path.is_file()}


def sync(*paths: Path) -> None:
    for path in paths:
        (sync_directory if path.is_dir() else sync_file)(path)


@pytest.mark.parametrize(
    "change",
    [{"server-1/key.pem": b"key"}, {"revoked.pem": None}, {"a/zkstore.whl": b"wheel", "b/zkstore.whl": b"wheel"}],
    ids=["a new folder", "a removal", "a hard link"],
)
def test_a_change_to_the_operators_folder_is_kept(tmp_path: Path, change: dict[str, bytes | None]) -> None:
    (tmp_path / "revoked.pem").write_text("key")
    changes = Changes(tmp_path)
    changes.pending.update(change)
    for cut in power_cuts(tmp_path, changes.write):
        assert not cut.is_done or texts_in(cut.root) == texts_in(tmp_path)


def test_a_local_ensemble_is_set_up_wholly_or_again(tmp_path: Path) -> None:
    with ExitStack() as claims:
        for cut in power_cuts(tmp_path, lambda: local_ensemble.prepare(tmp_path / "local", 3, 21_810, claims)):
            assert all(text for name, text in texts_in(cut.root).items() if not name.endswith(".draft"))
            if cut.is_done or (cut.root / "local/1.cfg").exists():
                assert texts_in(cut.root) == texts_in(tmp_path)


def test_an_unpacked_release_is_whole(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with zipfile.ZipFile(tmp_path / "lmdb.whl", "w") as wheel:
        wheel.writestr("lmdb.py", "the code")
    (releases := tmp_path / "releases").mkdir()

    def run_sync(command: list[str | Path], check: bool) -> None:
        sync(*([releases, *releases.rglob("*")] if "-f" in command else [Path(command[-1])]))

    monkeypatch.setattr(unpack.subprocess, "run", run_sync)
    monkeypatch.setattr(unpack, "_link_python", lambda home: (home / "bin").mkdir(parents=True))
    monkeypatch.setattr(unpack, "_why_not_running", lambda home: "")
    for cut in power_cuts(releases, lambda: unpack._install([tmp_path / "lmdb.whl"], releases / "1.0")):
        if cut.is_done or (cut.root / "1.0").exists():
            assert texts_in(cut.root) == texts_in(releases)


def copy_changes(host: Path, copy: Path) -> None:
    for path in sorted(copy.rglob("*"), reverse=True):
        if not (host / path.relative_to(copy)).exists():
            (path.rmdir if path.is_dir() else path.unlink)()
    for path in sorted(host.rglob("*")):
        target = copy / path.relative_to(host)
        if path.is_dir():
            target.mkdir(exist_ok=True)
        elif not target.exists() or target.read_bytes() != path.read_bytes():
            target.write_bytes(path.read_bytes())


def run_installer(steps: str, host: Path, copy: Path) -> None:
    """Run functions of install.sh in `host`, and repeat their work in `copy`. Each folder at the top is a volume."""
    functions, _ = INSTALLER.read_text().split("\nround= force=")
    command = ["sh", "-c", functions + ON_A_TEST_HOST + steps]
    with subprocess.Popen(command, cwd=host, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as shell:
        for line in shell.stdout:
            copy_changes(host, copy)
            match line.split():
                case ["mv", source, target]:
                    (copy / source).rename(copy / target)
                case ["sync", "-f", path]:
                    volume = copy / Path(path).parts[0]
                    sync(volume, *volume.rglob("*"))
                case ["sync", path]:
                    sync(copy / path)
            print(file=shell.stdin, flush=True)
    assert shell.returncode == 0
    copy_changes(host, copy)


@pytest.mark.parametrize(
    ("steps", "wanted"),
    [
        ("copy_files; keep_files", "new"),
        ("copy_files; restore_files", "old"),
        (f"{WITHOUT_DIRECTORY_SYNCS}; copy_files; keep_files", "new"),
    ],
    ids=["kept", "rolled back", "directories cannot be synced"],
)
def test_an_installation_is_complete_or_can_be_rolled_back(tmp_path: Path, steps: str, wanted: str) -> None:
    host, copy = tmp_path / "host", tmp_path / "copy"
    for folder in ("var", "etc/zkstore/.installed", "etc/zkstore/.new"):
        (host / folder).mkdir(parents=True)
    (host / "myid").write_text("1")
    files = {"zoo.cfg": "old", ".installed/zoo.cfg": "old", ".new/zoo.cfg": "new", ".new/key-changes": "a change"}
    for name, text in files.items():
        (host / "etc/zkstore" / name).write_text(text)
    shutil.copytree(host, copy)

    for cut in power_cuts(copy, lambda: run_installer(steps, host, copy)):
        conf = texts_in(cut.root / "etc/zkstore")
        myid = texts_in(cut.root).get("var/zkstore/myid")
        assert conf["zoo.cfg"] in ([wanted] if cut.is_done else ["old", "new"])
        assert myid in (["1"] if cut.is_done else ["1", None])
        if ".former/list" in conf:  # The next run copies the former files back.
            assert not cut.is_done
            assert (conf[".former/list"], conf.get(".former/files/zoo.cfg")) == ("zoo.cfg", "old")
        else:  # The next run would take a difference for an edit in place.
            assert conf["zoo.cfg"] == conf[".installed/zoo.cfg"]
