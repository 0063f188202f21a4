"""With `datadir.autocreate=false` or `db.autocreate=false`, a server without its disk serves no empty tree."""

from pathlib import Path

import pytest

from zkstore.errors import DirectoryUnusableError
from zkstore.server.config import autocreate
from zkstore.server.config.config import Config
from zkstore.server.config.loading import load
from zkstore.server.host import boot

MEMBER = ("zkstore.myId=1", *(f"server.{number}=127.0.0.1:288{number}:388{number}" for number in (1, 2, 3)))


@pytest.fixture(autouse=True)
def data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    return tmp_path / "data"


def start(*lines: str) -> Config:
    """Load these settings, and open and close the store."""
    Path("zoo.cfg").write_text("\n".join([f"dataDir={Path('data').absolute()}", "clientPort=0", *lines]))
    config, _ = load(Path("zoo.cfg"), {}, {})
    store, _ = boot.open_store(config)
    store.close()
    return config


def may_found(*lines: str) -> bool:
    ensemble = start(*MEMBER, *lines).ensemble
    assert ensemble is not None
    return ensemble.is_founder


@pytest.mark.parametrize("members", [(), MEMBER])
def test_a_missing_directory_is_refused_and_an_empty_one_is_used(tmp_path: Path, members: tuple[str, ...]) -> None:
    lines = ("datadir.autocreate=false", f"dataLogDir={tmp_path / 'log'}", *members)
    for missing in (tmp_path / "data", tmp_path / "log"):
        with pytest.raises(DirectoryUnusableError, match=r"missing, and datadir\.autocreate is false") as refusal:
            start(*lines)
        assert str(missing) in str(refusal.value)
        missing.mkdir()
    start(*lines)


def test_a_standalone_server_needs_data_or_the_file_initialize(data: Path) -> None:
    with pytest.raises(DirectoryUnusableError, match=r"no data here, and db\.autocreate is false"):
        start("db.autocreate=false")
    data.mkdir()
    with pytest.raises(DirectoryUnusableError, match=f"create the file {data}/initialize"):
        start("db.autocreate=false")
    assert list(data.iterdir()) == []

    (data / "initialize").touch()
    start("db.autocreate=false")
    assert not (data / "initialize").exists()
    start("db.autocreate=false")


def test_the_file_initialize_lets_a_member_found_an_ensemble_once(data: Path) -> None:
    assert not may_found("db.autocreate=false")
    (data / "initialize").touch()
    assert may_found("db.autocreate=false")
    assert not may_found("db.autocreate=false")


def test_no_power_cut_brings_the_file_initialize_back(data: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    synced = []
    monkeypatch.setattr(
        autocreate, "sync_directory", lambda path: synced.append((path, (data / "initialize").exists()))
    )
    data.mkdir()
    (data / "initialize").touch()
    start("db.autocreate=false")
    assert synced == [(data, False)]


def test_the_file_initialize_does_not_override_the_founders(data: Path) -> None:
    data.mkdir()
    (data / "initialize").touch()
    assert not may_found("db.autocreate=false", "zkstore.founders=2,3")


def test_without_the_setting_the_file_is_left_alone(data: Path) -> None:
    assert may_found()
    (data / "initialize").touch()
    assert may_found()
    assert (data / "initialize").exists()


def test_apaches_data_is_not_called_missing(data: Path) -> None:
    (data / "version-2").mkdir(parents=True)
    (data / "version-2" / "snapshot.0").touch()
    with pytest.raises(DirectoryUnusableError, match="zkstore import"):
        start("db.autocreate=false")
