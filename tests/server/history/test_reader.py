"""History queries against a data directory whose state at each zxid is known."""

import random
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import msgpack
import pytest

from tests.offline.inspection.directories import EPOCH, LONG, OTHER_SESSION, Made, make
from tests.storage.histories import SESSION
from zkstore.errors import BadArgumentsError, NoAuthError, NoNodeError, SystemFailureError
from zkstore.history.access import HistoryAccess
from zkstore.history.copy_check import CopyCheck
from zkstore.history.files import HistoryFiles
from zkstore.model import record as records_
from zkstore.model.acl import SUPER, Identity
from zkstore.model.txns import SET_ACL, SetAclTxn
from zkstore.protocol import segment as segments_
from zkstore.protocol.history import HistoryRequest, Kind
from zkstore.server.history.reader import HistoryQuery, HistoryReader

HERE = Identity("ip", "127.0.0.1")
ANYBODY = HistoryAccess((HERE,))


@pytest.fixture
def made(tmp_path: Path) -> Made:
    return make(tmp_path / "data")


@pytest.fixture
def history_reader(made: Made) -> Iterator[HistoryReader]:
    history_reader = reader_of(made)
    yield history_reader
    history_reader.close()


def reader_of(made: Made) -> HistoryReader:
    return HistoryReader(HistoryFiles(made.root, None), lambda: made.history.tree)


def query(made: Made, kind: int, zxid: int = -1, **changes: Any) -> HistoryQuery:
    """Return a query by the super user, unless `changes` say otherwise."""
    path, after, text = changes.pop("path", b"/"), changes.pop("after", None), changes.pop("text", "")
    request = HistoryRequest(kind, zxid, path, after, text)
    return HistoryQuery(request, HistoryAccess((HERE, SUPER)), made.end)._replace(**changes)


def execute(history_reader: HistoryReader, asked: HistoryQuery) -> Any:
    code, body = history_reader.execute(asked)
    found = msgpack.unpackb(body, use_list=False, strict_map_key=False)
    assert code == 0, found
    return found


def refusal(history_reader: HistoryReader, asked: HistoryQuery) -> tuple[int, str]:
    code, body = history_reader.execute(asked)
    assert code != 0
    return code, msgpack.unpackb(body)


def test_every_state_is_as_it_was(made: Made, history_reader: HistoryReader) -> None:
    for zxid in random.Random(1).sample(sorted(made.states), 25):
        records = made.states[zxid]
        for path in (b"/app/a", LONG, b"/new/deep"):
            asked = query(made, Kind.GET, zxid, path=path)
            if path in records:
                assert execute(history_reader, asked) == records[path][: records_.image_end(records[path])]
            else:
                assert refusal(history_reader, asked) == (NoNodeError.code, path.decode())


def test_nothing_after_what_is_committed_is_shown(made: Made, history_reader: HistoryReader) -> None:
    end = made.end - 3
    bounded = {"end_zxid": end}
    assert execute(history_reader, query(made, Kind.FACTS, **bounded))["end_zxid"] == end
    assert execute(history_reader, query(made, Kind.RESOLVE, text="now", **bounded)) == end
    assert b"/new" not in execute(history_reader, query(made, Kind.CHILDREN, **bounded))[1]
    code, text = refusal(history_reader, query(made, Kind.GET, end + 1, **bounded))
    assert (code, text) == (BadArgumentsError.code, f"there is no {end + 1:#x} yet: history ends at {end:#x}")
    assert refusal(history_reader, query(made, Kind.RESOLVE, text=hex(end + 1), **bounded))[0] == BadArgumentsError.code
    events, looked_to, _ = execute(history_reader, query(made, Kind.EVENTS, end - 5, **bounded))
    assert looked_to == end
    assert max(zxid for zxid, *_ in events) <= end


def test_a_truncated_reply_continues_where_it_ended(made: Made, history_reader: HistoryReader) -> None:
    short = {"reply_bytes": 300}
    names: list[bytes] = []
    more, calls = True, 0
    while more:
        after = names[-1] if names else None
        _, found, more = execute(history_reader, query(made, Kind.CHILDREN, path=b"/many", after=after, **short))
        names += found
        calls += 1
    records = made.states[made.end]
    assert names == sorted(path[6:] for path in records if path.startswith(b"/many/"))
    rows: list[tuple[bytes, bytes]] = []
    is_last = False
    while not is_last:
        found = execute(history_reader, query(made, Kind.SLICE, after=rows[-1][0] if rows else None, **short))
        assert found.keys() - {"digest", "crc", "sessions"} == {"zxid", "rows", "is_last"}
        rows += found["rows"]
        is_last = found["is_last"]
        calls += 1
    assert rows == sorted(records.items())
    segments: list[bytes] = []
    after, is_last = 0, False
    while not is_last:
        found, is_last = execute(history_reader, query(made, Kind.SEGMENTS, after, **short))
        segments += found
        after = segments_.decode(segments[-1]).last_zxid
        calls += 1
    assert segments == [segment.data for segment in made.history.segments]
    assert calls > 20


def test_only_super_gets_passwords_segments_and_digests_of_others(made: Made, history_reader: HistoryReader) -> None:
    modest = {"access": ANYBODY}
    sessions = execute(history_reader, query(made, Kind.SLICE, EPOCH + 1, **modest))["sessions"]
    assert sessions
    assert {password for _, password in sessions.values()} == {b""}
    assert refusal(history_reader, query(made, Kind.SEGMENTS, 0, **modest))[0] == NoAuthError.code
    # /app/a is closed now, and so is its history. A tree that contains it is refused without naming it.
    for after in (None, b"/app/a", b"/zookeeper"):
        assert refusal(history_reader, query(made, Kind.SLICE, after=after, **modest)) == (NoAuthError.code, "/")
    for zxid in (-1, EPOCH + 8):
        assert refusal(history_reader, query(made, Kind.GET, zxid, path=b"/app/a", **modest)) == (
            NoAuthError.code,
            "/app/a",
        )
        assert (
            refusal(history_reader, query(made, Kind.CHILDREN, zxid, path=b"/app/a", **modest))[0] == NoAuthError.code
        )
    assert refusal(history_reader, query(made, Kind.EVENTS, 0, path=b"/app/a", **modest))[0] == NoAuthError.code
    paths = {path for _, _, _, path in execute(history_reader, query(made, Kind.EVENTS, 0, **modest))[0]}
    assert paths == {
        path for path in made.states[made.end] if not path.startswith((b"/app/a", b"/zookeeper/config"))
    } - {
        b"/",
        b"/zookeeper",
        b"/zookeeper/quota",
    }
    late = execute(history_reader, query(made, Kind.EVENTS, made.end - 3, **modest))[0]
    assert {path for _, _, _, path in late} == {b"/new", b"/new/deep", b"/new/deep/er"}


def test_what_was_dropped_is_refused(tmp_path: Path) -> None:
    made = make(tmp_path / "data", purges=True)
    history_reader = reader_of(made)
    first = execute(history_reader, query(made, Kind.FACTS))["log_zxid"]
    assert first > EPOCH
    for kind in (Kind.EVENTS, Kind.SEGMENTS):
        code, text = refusal(history_reader, query(made, kind, first - 1))
        assert code == BadArgumentsError.code
        assert f"history begins at {first:#x}" in text
    assert "cannot be seen any more" in refusal(history_reader, query(made, Kind.GET, first - 1))[1]
    assert execute(history_reader, query(made, Kind.EVENTS, first))[0]
    history_reader.close()


@pytest.mark.thorough
def test_few_files_stay_open_however_many_points_in_time_are_read(made: Made, history_reader: HistoryReader) -> None:
    def open_files() -> int:
        """Count only this directory: files that earlier tests left open elsewhere may be closed at any time."""
        return sum(file.resolve().is_relative_to(made.root.resolve()) for file in Path("/proc/self/fd").iterdir())

    before = open_files()
    for zxid in sorted(made.states):
        execute(history_reader, query(made, Kind.GET, zxid))
    assert before < open_files() < before + 20
    history_reader.close()
    assert open_files() == before


def test_a_damaged_log_gives_an_error_and_does_not_stop_the_server(made: Made, history_reader: HistoryReader) -> None:
    log = made.root / "log" / "data.mdb"
    content = bytearray(log.read_bytes())
    for found in re.finditer(b"long", content):  # a page that was freed may hold it, too
        content[found.start() - 300 : found.start() - 260] = bytes(40)
    log.write_bytes(content)
    code, text = refusal(history_reader, query(made, Kind.SEGMENTS, 0))
    assert code == SystemFailureError.code
    assert "history cannot be read here" in text


def test_a_kind_that_is_not_known_is_refused(made: Made, history_reader: HistoryReader) -> None:
    assert refusal(history_reader, query(made, 99))[0] == BadArgumentsError.code


def test_a_copy_by_super_has_the_passwords_and_the_ended_sessions(made: Made, history_reader: HistoryReader) -> None:
    asked = query(made, Kind.SLICE, EPOCH + 2)
    sessions = execute(history_reader, asked)["sessions"]
    assert sessions.keys() == {SESSION, OTHER_SESSION}
    assert sessions[SESSION][1] == made.history.tree.sessions[SESSION].password
    assert execute(history_reader, asked._replace(access=ANYBODY))["sessions"].keys() == {SESSION}


def test_a_copy_by_super_does_not_wait_for_a_scan_of_the_tree() -> None:
    view = Mock(**{"znodes.return_value": []})
    assert CopyCheck(Mock(), Mock(), Mock()).may_copy_all(HistoryAccess((SUPER,)), view, 1)
    view.znodes.assert_not_called()


def test_a_znode_that_is_closed_after_the_request_arrived_is_not_copied(
    made: Made, history_reader: HistoryReader
) -> None:
    asked = query(made, Kind.SLICE, EPOCH + 3, access=ANYBODY)
    assert b"/app" in dict(execute(history_reader, asked)["rows"])
    made.history.add(SetAclTxn(SET_ACL, SESSION, 1, 0, b"/app", ((31, "sasl", "bob"),), 1))
    assert refusal(history_reader, asked) == (NoAuthError.code, "/")


def test_only_a_caller_that_may_copy_the_tree_can_report_a_backup(tmp_path: Path) -> None:
    made, record_backup = make(tmp_path / "data", purges=True), Mock()
    history_reader = HistoryReader(HistoryFiles(made.root, None), lambda: made.history.tree, record_backup)
    assert refusal(history_reader, query(made, Kind.BACKED_UP, access=ANYBODY))[0] == NoAuthError.code
    assert record_backup.call_count == 0
    execute(history_reader, query(made, Kind.BACKED_UP, access=HistoryAccess((Identity("digest", "u:p"),))))
    # Super's report counts even if the tree that it has copied was purged meanwhile.
    execute(history_reader, query(made, Kind.BACKED_UP, EPOCH + 1))
    assert record_backup.call_count == 2
    history_reader.close()
