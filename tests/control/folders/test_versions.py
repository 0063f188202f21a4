"""A follower's link and its versions on disk."""

import os
import stat
import tempfile
from pathlib import Path

import pytest

from zkstore.control.folders import versions as versions_
from zkstore.control.folders.contents import Files, FollowError
from zkstore.control.folders.versions import Versions

FILES: Files = {b"d": None, b"d/a": b"1"}


def names_in(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.iterdir())


def switch(versions: Versions, files: Files) -> Path:
    versions.stage(files)
    versions.switch(files)
    return versions.link.resolve()


def test_a_reader_that_has_opened_the_folder_keeps_its_version(tmp_path: Path) -> None:
    with Versions(tmp_path / "missing/live", 0o600) as versions:
        first = switch(versions, FILES)
        switch(versions, {b"b": b"2"})
        assert ((first / "d/a").read_text(), names_in(versions.link)) == ("1", ["b"])
        assert not versions.link.readlink().is_absolute()


def test_all_of_a_version_is_synced_before_the_link_points_to_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    link, synced = tmp_path / "live", []
    for name in ("sync_file", "sync_directory"):
        monkeypatch.setattr(versions_, name, lambda path: synced.append((path.name, link.exists())))
    with Versions(link, 0o600) as versions:
        switch(versions, FILES)
    assert synced == [("new", False), ("d", False), ("a", False), (".live.zkstore", False), (tmp_path.name, True)]


def test_only_the_same_bytes_with_the_same_mode_are_current(tmp_path: Path) -> None:
    with Versions(tmp_path / "live", 0o600) as versions:
        assert not versions.is_current(FILES)
        switch(versions, FILES)
        assert versions.is_current(FILES)
        assert not versions.is_current({b"d": None, b"d/a": None})
    with Versions(tmp_path / "live", 0o640) as versions:
        assert not versions.is_current(FILES)
        switch(versions, FILES)
        (versions.link / "d/a").write_text("by hand")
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
    (tmp_path / "folder").mkdir()
    (tmp_path / "file").touch()
    (tmp_path / "link").symlink_to("nowhere")
    for name, problem in {"folder": "name .*/folder/live$", "file": "not made it", "link": "not made it"}.items():
        with pytest.raises(FollowError, match=problem):
            Versions(tmp_path / name, 0o600).__enter__()
    assert names_in(tmp_path) == ["file", "folder", "link"]

    with Versions(tmp_path / "live", 0o600) as versions:
        versions.link.write_text("mine")
        with pytest.raises(FollowError, match="not made it"):
            switch(versions, FILES)
        assert versions.link.read_text() == "mine"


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
    for name in ("new", "old"):
        (home / name / "half").mkdir(parents=True)
    (home / "link").symlink_to("nowhere")
    with Versions(tmp_path / "live", 0o600) as versions:
        version = switch(versions, FILES)
        versions.clean(print)
        assert (list(home.iterdir()), versions.is_current(FILES)) == ([version], True)
