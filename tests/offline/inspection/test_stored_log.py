"""Reading the log while a server writes it."""

from pathlib import Path

import pytest

from tests.storage.histories import History, flip
from zkstore.offline.inspection.source import open_source
from zkstore.offline.inspection.stored_log import StoredLog
from zkstore.storage import journal_reader
from zkstore.storage.log import Log
from zkstore.storage.store import Store

BIG = bytes(50_000)  # About twenty of these fill a journal.


@pytest.fixture
def history() -> History:
    return History()


def test_a_journal_that_is_written_while_it_is_read_is_no_damage(
    tmp_path: Path, history: History, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = Store.open(tmp_path)
    log = store.log
    log.append(history.fill(4, BIG))
    while log.unflushed:  # Continue until the journal is flushed to the table, and is written from its start again.
        before = (log.path / "journal").read_bytes()
        log.append(history.fill(4, BIG))
    for _ in range(3):
        log.append(history.fill(4, BIG))
    overtaken = before[:300_000] + (log.path / "journal").read_bytes()[300_000:]
    replies, read = [journal_reader.read(log.path)._replace(journal=overtaken)], journal_reader.read
    monkeypatch.setattr(journal_reader, "read", lambda path: replies.pop() if replies else read(path))
    with open_source(tmp_path) as source:
        assert (source.report.findings, source.info.end.zxid, source.info.awaiting) == ([], history.tree.zxid, 12)
    store.close()


def test_damage_in_the_journal_is_reported_once(tmp_path: Path, history: History) -> None:
    log = Log(tmp_path)
    log.append(history.fill(3))
    log.abandon()
    file = tmp_path / "journal"
    file.write_bytes(flip(file.read_bytes(), 5000))
    stored = StoredLog(tmp_path)
    [problem] = map(str, stored.damage + stored.losses)
    assert "do not match their checksum" in problem
    assert stored.end.zxid == history.tree.zxid
    stored.close()
