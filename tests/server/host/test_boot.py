"""A member sets its data aside only if the damage is persistent and the other servers can repair it."""

import errno
import os
import socket
from dataclasses import replace
from pathlib import Path

import pytest

from tests.storage.histories import History, create, flip, rewrite_segment
from zkstore.consensus.membership import Membership
from zkstore.errors import DamageError, DirectoryInUseError, StorageError
from zkstore.protocol.messages import ENROLLED, LOST
from zkstore.server.config.config import Config
from zkstore.server.config.loading import load
from zkstore.server.host import boot
from zkstore.storage.lmdb_file import page_file
from zkstore.storage.log_metadata import Epochs
from zkstore.storage.store import Store
from zkstore.testing.ports import free_ports


@pytest.fixture
def config(tmp_path: Path) -> Config:
    """Return the configuration of a member of three that has some data."""
    history = History()
    store = Store.open(tmp_path)
    store.recover()
    store.append([history.add(create(b"/a")), history.add(create(b"/b"))])
    store.close()
    lines = [f"dataDir={tmp_path}", "clientPort=0"]
    lines += [f"server.{number}=127.0.0.1:{port}:{number}" for number, port in enumerate(free_ports(3), 1)]
    (tmp_path / "myid").write_text("1\n")
    (tmp_path / "zoo.cfg").write_text("\n".join(lines))
    return load(tmp_path / "zoo.cfg", {}, {})[0]


def corrupt(config: Config) -> None:
    path = config.data_dir / "log"
    rewrite_segment(path, 1, flip(History().add(create(b"/a")).data, 50))


def aside(config: Config) -> list[Path]:
    return list(config.data_dir.glob("damaged-*"))


@pytest.mark.parametrize(
    ("code", "times", "raises"),
    [
        (errno.EIO, 1, None),
        (errno.EACCES, 9, "let the server's user own it"),
        (errno.ENOMEM, 9, "Cannot allocate memory"),
        (errno.EMFILE, 9, "Too many open files"),
        (errno.ESTALE, 9, "Stale file handle"),
    ],
)
def test_a_transient_read_error_loses_nothing(
    config: Config, monkeypatch: pytest.MonkeyPatch, code: int, times: int, raises: str | None
) -> None:
    read, left = os.pread, [code] * times

    def pread(descriptor: int, length: int, at: int) -> bytes:
        if left:
            raise OSError(left.pop(), os.strerror(code))
        return read(descriptor, length, at)

    monkeypatch.setattr(page_file.os, "pread", pread)
    if raises is None:
        store, recovered = boot.open_store(config)
        assert recovered.tree.zxid
        store.close()
    else:
        with pytest.raises(StorageError, match=raises) as caught:
            boot.open_store(config)
        assert not isinstance(caught.value, DamageError)
    assert aside(config) == []


def test_data_is_set_aside_once_others_can_do_without(config: Config, monkeypatch: pytest.MonkeyPatch) -> None:
    corrupt(config)
    ensemble = config.ensemble
    assert ensemble is not None
    listeners = [socket.create_server(("127.0.0.1", ensemble.membership.by_id[2].addresses[0].peer_port))]
    pauses = []

    def come_up(seconds: float) -> None:
        assert aside(config) == []
        pauses.append(seconds)
        if len(pauses) == 3:
            port = ensemble.membership.by_id[3].addresses[0].peer_port
            listeners.append(socket.create_server(("127.0.0.1", port)))

    monkeypatch.setattr(boot.time, "sleep", come_up)
    store, _ = boot.open_store(config, boot.listening_voters)
    store.close()
    assert len(pauses) == 3
    assert len(aside(config)) == 1
    for listener in listeners:
        listener.close()


def test_one_voter_is_enough_to_sync_an_observer_that_sets_its_data_aside(config: Config) -> None:
    corrupt(config)
    ensemble = config.ensemble
    assert ensemble is not None
    me, voter, _ = ensemble.membership.members
    alone = replace(ensemble, membership=Membership((me,)))
    with pytest.raises(DamageError):
        boot.open_store(replace(config, ensemble=alone))
    assert aside(config) == []

    two = replace(ensemble, membership=Membership((me._replace(is_voter=False), voter)))
    boot.open_store(replace(config, ensemble=two))[0].close()
    assert len(aside(config)) == 1


def test_startup_removes_leftover_transfer_files_unless_another_server_uses_them(config: Config) -> None:
    others = sorted(config.data_dir.iterdir())
    half = config.data_dir / boot.HTTP_SNAPSHOT / "version-2"
    half.mkdir(parents=True)
    (half / "snapshot.1").touch()
    (config.data_dir / boot.HTTP_RESTORE).touch()
    owner = Store.open(config.data_dir)
    with pytest.raises(DirectoryInUseError):
        boot.open_store(config)
    assert list(half.iterdir())
    owner.close()

    boot.open_store(config)[0].close()
    assert sorted(config.data_dir.iterdir()) == others


@pytest.mark.parametrize(
    ("name", "at", "enrolment"),
    [("generation", 4096, ENROLLED), ("journal", 40_960, ENROLLED), ("journal", 4096, LOST)],
)
def test_a_crashed_member_keeps_its_vote_only_with_all_that_it_has_acknowledged(
    config: Config, name: str, at: int, enrolment: int
) -> None:
    config = replace(config, data_dir=config.data_dir / "crashed")
    store, _ = boot.open_store(config)
    store.log.set_epochs(Epochs(1, 1), enrols=True)
    store.append(segments := History().fill(3))
    store.abandon()
    with (store.log.path / name).open("r+b") as file:
        os.pwrite(file.fileno(), bytes(512), at)
    store, _ = boot.open_store(config)
    assert (store.log.enrolment, store.log.epochs.accepted) == (enrolment, 1)
    assert list(store.log.read(0)) == (segments if enrolment == ENROLLED else [])
    store.close()
