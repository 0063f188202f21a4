"""`zkstore reset` sets a whole data directory aside, or changes nothing."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from zkstore.cli import reset
from zkstore.storage.store import Store


def opened(root: Path, log: Path | None = None) -> Store:
    store = Store.open(root, log_directory=log)
    store.recover()
    return store


def test_a_separate_log_goes_with_its_own_data_only(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    data, log = tmp_path / "data", tmp_path / "log"
    opened(tmp_path / "other").close()
    store = opened(data, log)
    store_id = store.log.store_id
    (data / "myid").write_text("3")
    assert reset.main([str(data), "--log-directory", str(log)]) == 1 and "in use" in capsys.readouterr().err
    store.close()
    assert reset.main([str(data)]) == 1 and "--log-directory" in capsys.readouterr().err
    assert reset.main([str(data), "--log-directory", str(tmp_path / "other")]) == 1
    assert "is not that of" in capsys.readouterr().err and not list(data.glob("former-*"))
    assert reset.main([str(data), "--log-directory", str(log)]) == 0
    new, old = opened(data, log), opened(*data.glob("former-*"))
    assert new.is_new and old.log.store_id == store_id and (data / "myid").read_text() == "3"
    new.close(), old.close()


def test_a_directory_whose_log_is_lost_can_be_reset(tmp_path: Path) -> None:
    opened(tmp_path).close()
    shutil.rmtree(tmp_path / "log")
    assert reset.main([str(tmp_path), "--log-directory", str(tmp_path)]) == 0
    opened(tmp_path).close()


def test_another_directory_is_left_alone(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "log").mkdir()
    assert reset.main([str(tmp_path)]) == 1 and "holds no data" in capsys.readouterr().err
    assert [path.name for path in tmp_path.iterdir()] == ["log"]
