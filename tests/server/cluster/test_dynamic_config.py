"""Writing the committed membership to zoo.cfg and its dynamic file, which operators' scripts read."""

import os
from pathlib import Path

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

from tests.waiting import until
from zkstore.consensus.membership import Membership, parse
from zkstore.errors import DiskFullError, StorageError
from zkstore.server.cluster import dynamic_config
from zkstore.server.cluster.dynamic_config import DynamicConfigFiles, write
from zkstore.server.config import loading, properties

LINES = ("server.1=zk1:2888:3888;2181", "server.2=zk2:2888:3888;2182", "server.10=zk10:2888:3888;2190")
AGREED = parse("\n".join((*LINES, "version=10000000a")))
OTHERS = parse("\n".join((*LINES[:2], "version=10000000b")))


@pytest.fixture
def zoo_cfg(tmp_path: Path) -> Path:
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "myid").write_text("2")
    path = tmp_path / "conf" / "zoo.cfg"
    path.parent.mkdir()
    return path


def fill(path: Path, *more: str, members: tuple[str, ...] = LINES) -> str:
    lines = ("# what we know of this host", "tickTime=2000", f"dataDir={path.parent.parent}/data", *more, *members)
    path.write_text("\n".join(("reconfigEnabled=true", *lines, "")), encoding="utf-8")
    return path.read_text(encoding="utf-8")


def write_agreed(path: Path, members: Membership = AGREED) -> None:
    write(path, members, members.by_id[2])


def test_the_members_move_to_a_file_of_their_version(zoo_cfg: Path) -> None:
    before = fill(zoo_cfg, "peerType=participant")
    write_agreed(zoo_cfg)
    dynamic = zoo_cfg.with_name("zoo.cfg.dynamic.10000000a")
    assert dynamic.read_text().split("\n") == [
        "server.10=zk10:2888:3888:participant;0.0.0.0:2190",
        "server.1=zk1:2888:3888:participant;0.0.0.0:2181",
        "server.2=zk2:2888:3888:participant;0.0.0.0:2182",
    ]
    kept = [line for line in before.splitlines() if not line.startswith(("server.", "peerType"))]
    assert zoo_cfg.read_text().splitlines() == [*kept, f"dynamicConfigFile={dynamic}"]
    assert zoo_cfg.with_name("zoo.cfg.bak").read_text() == before


def test_the_next_start_reads_what_was_written_and_writes_nothing_more(zoo_cfg: Path) -> None:
    fill(zoo_cfg, "clientPort=2182", "clientPortAddress=0.0.0.0")
    write_agreed(zoo_cfg)
    before = {path.name: path.stat().st_mtime_ns for path in zoo_cfg.parent.iterdir()}
    found, _ = loading.load(zoo_cfg, {}, {})
    assert found.ensemble is not None
    assert found.ensemble.config_file == zoo_cfg
    assert found.ensemble.membership.has_same_members(AGREED)
    assert found.client_port == 2182
    write_agreed(zoo_cfg)
    assert {path.name: path.stat().st_mtime_ns for path in zoo_cfg.parent.iterdir()} == before


def test_a_port_that_is_open_at_one_address_stays_so(zoo_cfg: Path) -> None:
    fill(zoo_cfg, "clientPort=2182", "clientPortAddress=127.0.0.1")
    write_agreed(zoo_cfg)
    found, _ = loading.load(zoo_cfg, {}, {})
    assert (found.client_host, found.client_port) == ("127.0.0.1", 2182)
    before = zoo_cfg.read_text()
    write_agreed(zoo_cfg)
    assert zoo_cfg.read_text() == before


def test_a_port_that_is_open_at_one_address_can_be_changed(zoo_cfg: Path) -> None:
    fill(zoo_cfg, "clientPort=2182", "clientPortAddress=127.0.0.1")
    write_agreed(zoo_cfg, parse("\n".join((LINES[0], "server.2=zk2:2888:3888;2183", "version=10000000b"))))
    found, _ = loading.load(zoo_cfg, {}, {})
    assert (found.client_host, found.client_port) == ("127.0.0.1", 2183)


def test_a_later_change_leaves_the_file_that_somebody_wrote_in_the_backup(zoo_cfg: Path) -> None:
    before = fill(zoo_cfg)
    write_agreed(zoo_cfg)
    write_agreed(zoo_cfg, OTHERS)
    assert zoo_cfg.with_name("zoo.cfg.bak").read_text() == before
    found, _ = loading.load(zoo_cfg, {}, {})
    assert found.ensemble is not None
    assert found.ensemble.membership.voters == {1, 2}


def test_the_client_port_stays_in_zoo_cfg_if_no_server_line_has_one(zoo_cfg: Path) -> None:
    bare = tuple(line.partition(";")[0] for line in LINES)
    fill(zoo_cfg, "clientPort=2999", members=bare)
    write_agreed(zoo_cfg, parse("\n".join((*bare, "version=1"))))
    assert loading.load(zoo_cfg, {}, {})[0].client_port == 2999


@given(
    st.lists(
        st.sampled_from(
            [
                "",
                "# server.1=no",
                "snapCount=7",
                " server.2 = zk2:2888:3888;2182",
                "server.1 zk1:\\",
                "   2888:3888",
                "dynamicConfigFile: x",
                "äöü=1",
                "a=b\\",
            ]
        )
    )
)
def test_nothing_else_is_lost_whatever_stands_there(lines: list[str]) -> None:
    text = "\n".join(lines)
    found = properties.parse(text, "zoo.cfg")
    gone = {one.line for one in found if one.key.startswith("server") or one.key == "dynamicConfigFile"}
    kept = "\n".join(properties.without(text, gone))
    left = [(one.key, one.value) for one in found if one.line not in gone]
    assert [one[:2] for one in properties.parse(kept, "zoo.cfg")] == left


def test_the_line_ends_of_windows_stay(zoo_cfg: Path) -> None:
    zoo_cfg.write_bytes(fill(zoo_cfg).replace("\n", "\r\n").encode())
    write_agreed(zoo_cfg)
    assert zoo_cfg.read_bytes().replace(b"\r\n", b"").count(b"\n") == 0


def test_a_symlink_stays_a_symlink_and_a_file_keeps_its_permissions(zoo_cfg: Path, tmp_path: Path) -> None:
    real = tmp_path / "real.cfg"
    fill(zoo_cfg)
    zoo_cfg.rename(real)
    real.chmod(0o640)
    zoo_cfg.symlink_to(real)
    write_agreed(zoo_cfg)
    assert zoo_cfg.is_symlink()
    assert "dynamicConfigFile" in real.read_text()
    assert {oct(path.stat().st_mode & 0o777) for path in (real, *zoo_cfg.parent.iterdir())} == {"0o640"}


@pytest.mark.trio
@pytest.mark.parametrize("error", [OSError(30, "Read-only file system"), OSError(28, "No space left on device")])
async def test_unwritable_files_are_reported_once_and_stop_nothing(
    zoo_cfg: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, error: OSError
) -> None:
    before, asked = fill(zoo_cfg), []

    def refuse(path: Path, content: bytes, **like: Path) -> None:
        asked.append(path)
        raise (DiskFullError if error.errno == 28 else StorageError)("no") from error

    monkeypatch.setattr(dynamic_config, "replace_file", refuse)
    files = DynamicConfigFiles(zoo_cfg, 2, AGREED)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(files.run)
        for count, members in enumerate((AGREED, OTHERS, OTHERS), 1):
            files.update(members)
            await until(lambda count=count: len(asked) >= count)
        nursery.cancel_scope.cancel()
    [said] = caplog.messages
    assert f"cannot be updated ({os.strerror(error.errno)})" in said
    assert zoo_cfg.read_text() == before


def test_a_server_that_was_removed_keeps_the_lines_that_it_can_start_with(zoo_cfg: Path) -> None:
    files = DynamicConfigFiles(zoo_cfg, 2, AGREED)
    files.update(parse("\n".join((LINES[0], LINES[2], "version=10000000b"))))
    assert files._members is None
