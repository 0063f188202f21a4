"""A follower's link and its versions on disk."""

import errno
import os
import shutil
import stat
import tempfile
from pathlib import Path

import pytest

from zkstore.deploy.follow import copies, layouts
from zkstore.deploy.follow import versions as versions_
from zkstore.deploy.follow.contents import Files, FollowError
from zkstore.deploy.follow.versions import Versions

FILES: Files = {b"d": None, b"d/a": b"1"}


def names_in(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.iterdir())


def switch(versions: Versions, files: Files) -> Path:
    version = versions.add(files)
    versions.switch_to(version)
    return version


def test_a_reader_that_has_opened_the_folder_keeps_its_version(tmp_path: Path) -> None:
    with Versions(tmp_path / "missing/live", 0o600) as versions:
        first = switch(versions, FILES)
        switch(versions, {b"b": b"2"})
        assert ((first / "d/a").read_text(), names_in(versions.folder)) == ("1", ["b"])
        assert not versions.folder.readlink().is_absolute()


def test_all_of_a_version_is_synced_before_the_link_points_to_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    link, synced = tmp_path / "live", []
    for module, name in ((versions_, "sync_file"), (versions_, "sync_directory"), (layouts, "sync_directory")):
        monkeypatch.setattr(module, name, lambda path: synced.append((path.name, link.exists())))
    with Versions(link, 0o600, has_hard_links=True) as versions:
        before = ["new", "d", "a", f"{switch(versions, FILES).name}.digest", ".live.zkstore"]
        assert synced == [*((name, False) for name in before), (tmp_path.name, True)]
        synced.clear()
        versions.write_scratch(FILES)
        version = versions.add(FILES | {b"b": b"2"})
        assert [name for name, _ in synced] == ["new", "d", "b", f"{version.name}.digest"]


def test_new_parents_and_each_step_of_the_way_back_are_synced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    synced: list[Path] = []
    for module in (versions_, layouts):
        monkeypatch.setattr(module, "sync_directory", synced.append)
    parent = tmp_path / "new"
    with Versions(parent / "live", 0o600) as versions:
        assert synced == [tmp_path]
        versions.keep_way_back()
        assert synced[1:] == [parent / ".live.zkstore"]
        switch(versions, FILES)
        synced.clear()
        assert versions.go_back()
        assert synced == [parent]
        versions.drop_way_back()
        assert synced[1:] == [parent / ".live.zkstore"]


def test_each_of_many_files_is_synced_and_one_failure_leaves_no_version(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    files: Files = {b"%d" % number: b"1" for number in range(100)}
    synced: list[str] = []

    def sync_file(path: Path) -> None:
        if path.name == "bad":
            raise OSError(errno.EIO, "Input/output error")
        synced.append(path.name)

    monkeypatch.setattr(versions_, "sync_file", sync_file)
    with Versions(tmp_path / "live", 0o600) as versions:
        with pytest.raises(OSError, match="Input/output"):
            versions.add(files | {b"bad": b"1"})
        assert names_in(tmp_path / ".live.zkstore") == []
        synced.clear()
        version = versions.add(files)
    assert sorted(synced[:-1]) == names_in(version)


def test_only_the_same_bytes_with_the_same_mode_are_current(tmp_path: Path) -> None:
    with Versions(tmp_path / "live", 0o600) as versions:
        assert not versions.is_current(FILES)
        switch(versions, FILES)
        assert versions.is_current(FILES)
        assert not versions.is_current({b"d": None, b"d/a": None})
    with Versions(tmp_path / "live", 0o640) as versions:
        assert not versions.is_current(FILES)
        switch(versions, FILES)
        (versions.folder / "d/a").write_text("by hand")
        assert not versions.is_current(FILES)


@pytest.mark.parametrize(("mode", "folder_mode"), [(0o600, 0o700), (0o440, 0o750), (0o666, 0o755)])
def test_folders_are_open_to_those_who_may_read_the_files(tmp_path: Path, mode: int, folder_mode: int) -> None:
    tmp_path.chmod(0o700 | stat.S_ISGID)
    with Versions(tmp_path / "live", mode) as versions:
        version = switch(versions, FILES)
    inherited = version.stat().st_mode & stat.S_ISGID if os.uname().sysname != "Linux" else stat.S_ISGID
    modes = [stat.S_IMODE(path.stat().st_mode) for path in (version.parent, version, version / "d", version / "d/a")]
    assert modes == [folder_mode | inherited] * 3 + [mode]


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can act as another user")
def test_a_follower_outside_the_parents_group_passes_that_group_on() -> None:
    user, group = 61_000, 61_001
    with tempfile.TemporaryDirectory(dir="/tmp") as parent:  # Other users may not enter `tmp_path`.
        os.chown(parent, user, group)
        Path(parent).chmod(0o2750)
        umask = os.umask(0o022)
        os.seteuid(user)
        try:
            with Versions(Path(parent, "live"), 0o640) as versions:
                version = switch(versions, FILES)
        finally:
            os.seteuid(0)
            os.umask(umask)
        assert {path.stat().st_gid for path in (version, version / "d", version / "d/a")} == {group}


def test_what_follow_has_not_made_is_refused_and_left_alone(tmp_path: Path) -> None:
    (tmp_path / "folder/mine").mkdir(parents=True)
    (tmp_path / "file").touch()
    (tmp_path / "link").symlink_to("nowhere")
    for name, problem in {"folder": "name .*/folder/live$", "file": "not made it", "link": "not made it"}.items():
        with pytest.raises(FollowError, match=problem):
            Versions(tmp_path / name, 0o600).__enter__()
    assert names_in(tmp_path) == ["file", "folder", "link"]

    with Versions(tmp_path / "live", 0o600) as versions:
        versions.folder.write_text("mine")
        with pytest.raises(FollowError, match="not made it"):
            switch(versions, FILES)
        assert versions.folder.read_text() == "mine"


def test_a_second_follower_is_refused_while_the_first_runs(tmp_path: Path) -> None:
    with Versions(tmp_path / "live", 0o600), pytest.raises(FollowError, match="another `zkstore follow`"):
        Versions(tmp_path / "live", 0o644).__enter__()
    assert stat.S_IMODE((tmp_path / ".live.zkstore").stat().st_mode) == 0o700
    with Versions(tmp_path / "live", 0o600) as versions:
        switch(versions, FILES)


def test_an_old_version_goes_late_unless_it_is_the_previous_one_or_was_changed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    said: list[str] = []
    with Versions(tmp_path / "live", 0o600) as versions:
        made = [switch(versions, {b"a": b"%d" % number}) for number in range(5)]
        (made[0] / "notes").write_text("mine")
        os.mkfifo(made[1] / "pipe")
        monkeypatch.setattr(versions_, "_KEEP_NS", 10**15)
        assert versions.clean(said.append)
        assert all(each.exists() for each in made)
        monkeypatch.setattr(versions_, "_KEEP_NS", 0)
        assert [versions.clean(said.append) for _ in range(2)] == [None, None]
    assert [each.exists() for each in made] == [True, True, False, True, True]
    assert len(said) == 2


def test_what_a_killed_follower_has_left_does_no_harm(tmp_path: Path) -> None:
    home = tmp_path / ".live.zkstore"
    for name in ("check", "new"):
        (home / name / "half").mkdir(parents=True)
    (home / "link").symlink_to("nowhere")
    (home / f"1-600-{'0' * 32}.digest").touch()
    with Versions(tmp_path / "live", 0o600) as versions:
        version = switch(versions, FILES)
        versions.clean(print)
        assert (names_in(home), versions.is_current(FILES)) == ([version.name, f"{version.name}.digest"], True)


@pytest.mark.parametrize(("mode", "parent_mode"), [(0o600, 0o700), (0o640, 0o750), (0o644, 0o755)])
def test_new_parents_admit_the_files_readers_whatever_the_umask(tmp_path: Path, mode: int, parent_mode: int) -> None:
    tmp_path.chmod(0o700)
    umask = os.umask(0o077)
    try:
        with Versions(tmp_path / "a/b/live", mode):
            modes = [stat.S_IMODE((tmp_path / name).stat().st_mode) for name in (".", "a", "a/b")]
    finally:
        os.umask(umask)
    assert modes == [0o700, parent_mode, parent_mode]


def test_just_the_readers_of_a_version_can_read_its_digest(tmp_path: Path) -> None:
    made, runs_modes = [], []
    for mode in (0o600, 0o750, 0o666, 0o400):
        with Versions(tmp_path / "live", mode) as versions:
            made.append(switch(versions, FILES))
            versions.write_note("runs", b"%d" % mode)
        runs_modes.append(stat.S_IMODE((made[-1].parent / "runs").stat().st_mode))
    assert len({copies.digest(FILES), *(each.name.rpartition("-")[2] for each in made)}) == 5
    digest_modes = [stat.S_IMODE(each.with_suffix(".digest").stat().st_mode) for each in made]
    assert digest_modes == runs_modes == [0o600, 0o640, 0o644, 0o600]


@pytest.mark.parametrize(("has_hard_links", "links"), [(False, 1), (True, 2)])
def test_even_a_large_folder_gets_hard_links_only_on_request(tmp_path: Path, has_hard_links: bool, links: int) -> None:
    files: Files = {b"%d" % number: b"x" * 10_000 for number in range(101)}
    with Versions(tmp_path / "live", 0o600, has_hard_links=has_hard_links) as versions:
        switch(versions, files)
        assert {path.stat().st_nlink for path in switch(versions, files).iterdir()} == {links}
        assert not versions.has_unwanted_links()
    with Versions(tmp_path / "live", 0o600) as versions:
        assert versions.has_unwanted_links() == has_hard_links


def test_a_version_that_cannot_be_deleted_stops_no_other_and_goes_later_although_it_is_half_gone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    said: list[str] = []
    delete = copies.delete

    def refuse_rename(*_: object) -> None:  # as overlayfs does for a folder of the image
        raise OSError(errno.EXDEV, os.strerror(errno.EXDEV))

    def delete_half(top: Path) -> None:
        if top == made[0]:
            (top / "d/a").unlink(missing_ok=True)
            raise OSError(errno.EBUSY, os.strerror(errno.EBUSY))
        delete(top)

    monkeypatch.setattr(versions_, "_KEEP_NS", 0)
    with Versions(tmp_path / "live", 0o600) as versions, monkeypatch.context() as patch:
        made = [switch(versions, FILES) for _ in range(4)]
        patch.setattr(os, "rename", refuse_rename)
        patch.setattr(copies, "delete", delete_half)
        for _ in range(2):
            versions.clean(said.append)
        assert ([each.exists() for each in made], len(said)) == ([True, False, True, True], 1)
    with Versions(tmp_path / "live", 0o600) as versions:
        versions.clean(said.append)
    assert names_in(made[0].parent) == [each.name + end for each in made[2:] for end in ("", ".digest")]


def test_a_version_shares_only_files_that_are_just_as_it_would_write_them(tmp_path: Path) -> None:
    files: Files = dict.fromkeys([b"same", b"pushed", b"edited", b"opened", b"unsynced", b"link", b"pipe"], b"1")
    with Versions(tmp_path / "live", 0o600, has_hard_links=True) as versions:
        old = switch(versions, files)
        (old / "edited").write_text("2")
        os.utime(old / "edited", (0, 0))
        (old / "opened").chmod(0o644)
        os.utime(old / "unsynced", (0, 2**33))
        (old / "link").unlink()
        (old / "link").symlink_to("same")
        (old / "pipe").unlink()
        os.mkfifo(old / "pipe", 0o600)
        files[b"pushed"] = b"2"
        new = switch(versions, files)
    assert copies.read(new) == files
    assert [path.name for path in new.iterdir() if path.stat().st_nlink > 1] == ["same"]
    assert {stat.S_IMODE(path.stat().st_mode) for path in new.iterdir()} == {0o600}


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a file away")
def test_a_file_with_another_owner_or_group_is_not_shared(tmp_path: Path) -> None:
    files: Files = {b"a": b"1", b"b": b"1"}
    with Versions(tmp_path / "live", 0o640, has_hard_links=True) as versions:
        old = switch(versions, files)
        os.chown(old / "a", 61_000, -1)
        os.chown(old / "b", -1, 61_000)
        assert [path.stat().st_nlink for path in switch(versions, files).iterdir()] == [1, 1]


def test_a_file_system_without_hard_links_gets_copies(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise OSError(errno.EPERM, os.strerror(errno.EPERM))

    monkeypatch.setattr(os, "link", refuse)
    with Versions(tmp_path / "live", 0o600, has_hard_links=True) as versions:
        assert [copies.read(switch(versions, FILES)) for _ in range(2)] == [FILES, FILES]


def test_an_edit_of_a_shared_file_is_kept_but_reaches_no_later_version(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(versions_, "_KEEP_NS", 0)
    with Versions(tmp_path / "live", 0o600, has_hard_links=True) as versions:
        switch(versions, FILES)
        edited = switch(versions, FILES | {b"b": b""})
        (edited / "d/a").write_text("mine")
        later = [switch(versions, FILES) for _ in range(3)]
        versions.clean(print)
        assert ((edited / "d/a").read_text(), later[0].exists(), versions.current_files()) == ("mine", False, FILES)


def test_versions_with_their_digests_in_their_names_are_read_and_replaced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(versions_, "_KEEP_NS", 0)
    home, digest = tmp_path / ".live.zkstore", copies.digest(FILES)
    home.mkdir()
    for time_ns in "123":
        copies.write(home / f"{time_ns}-600-{digest}", FILES, 0o600)
    (home / f"1-600-{digest}/notes").touch()
    (tmp_path / "live").symlink_to(f"{home.name}/3-600-{digest}")
    with Versions(tmp_path / "live", 0o600) as versions:
        assert (versions.current_files(), versions.is_in_place(FILES)) == (FILES, False)
        switch(versions, FILES)
        versions.clean(print)
        assert digest not in str((tmp_path / "live").readlink())
        assert stat.S_IMODE(home.stat().st_mode) == 0o700, "only the files' readers see the other names"
        assert [len(list(home.glob(glob))) for glob in ("1-*/notes", "2-*", "3-*/d/a")] == [1, 0, 1]
        switch(versions, FILES)
        versions.clean(print)
        assert [len(list(home.glob(glob))) for glob in ("1-*/notes", "3-*")] == [1, 0]


# --- DIR is a folder ------------------------------------------------------------------------------


@pytest.mark.skipif(not hasattr(os, "O_PATH"), reason="only Linux can hold a link open")
@pytest.mark.parametrize("has_hard_links", [False, True], ids=["copied", "linked"])
def test_an_empty_folder_gets_a_link_for_each_name_which_is_renewed_when_its_files_change(
    tmp_path: Path, has_hard_links: bool
) -> None:
    (tmp_path / "lost+found").mkdir()
    files: Files = {b"same": b"1", b"set": b"1", b"d": None, b"d/a": b"1", b"e": None, b"e/a": b"1"}
    with Versions(tmp_path, 0o600, has_hard_links=has_hard_links) as versions:
        switch(versions, files | {b"gone": b"1", b"e/gone": b"1"})
        before = {name: os.open(tmp_path / name, os.O_PATH | os.O_NOFOLLOW) for name in ("d", "e", "same", "set")}
        files |= {b"set": b"2", b"..added": b"2"}
        switch(versions, files)
        assert versions.is_current(files)
    renewed = [name for name, link in before.items() if not os.path.samestat(os.fstat(link), (tmp_path / name).lstat())]
    for link in before.values():
        os.close(link)
    assert names_in(tmp_path) == ["..added", "..data", "..zkstore", "d", "e", "lost+found", "same", "set"]
    assert (renewed, (tmp_path / "set").read_text()) == (["e", "set"], "2")
    assert (tmp_path / "set").readlink() == Path("..data/set")


@pytest.mark.parametrize(("name", "problem"), [("mine", "is in the way"), ("..data", "rename that znode")])
def test_nothing_else_in_the_folder_is_replaced_or_deleted(tmp_path: Path, name: str, problem: str) -> None:
    with Versions(tmp_path, 0o600) as versions:
        (tmp_path / "mine").symlink_to("elsewhere")
        version = switch(versions, FILES)
        with pytest.raises(FollowError, match=problem):
            switch(versions, {name.encode(): b"1"})
        assert (versions.current(), (tmp_path / "mine").readlink()) == (version, Path("elsewhere"))


def test_a_folder_is_known_again_even_without_its_versions(tmp_path: Path) -> None:
    with Versions(tmp_path, 0o600) as versions:
        switch(versions, FILES)
        with pytest.raises(FollowError, match="another `zkstore follow`"):
            Versions(tmp_path, 0o600).__enter__()
    shutil.rmtree(tmp_path / "..zkstore")
    with Versions(tmp_path, 0o600) as versions:
        switch(versions, {b"b": b"2"})
    assert (names_in(tmp_path), (tmp_path / "b").read_text()) == (["..data", "..zkstore", "b"], "2")
