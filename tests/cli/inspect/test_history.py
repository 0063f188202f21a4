"""The commands `zkstore inspect DIR history` and `blame`."""

import json
from pathlib import Path

import pytest

from tests.offline.inspection.command_line import run
from tests.offline.inspection.directories import EPOCH, Made, make
from tests.storage.histories import History, create, open_session
from zkstore.cli.common.data_difference import data_difference
from zkstore.model.txns import RECONFIG, ReconfigTxn
from zkstore.offline.inspection.overlay import Overlay
from zkstore.storage.store import Store


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> Made:
    return make(tmp_path_factory.mktemp("past") / "data")


def lines(made: Made, *arguments: str) -> list[str]:
    code, out, errors = run([str(made.root), *arguments])
    assert (code, errors) == (0, "")
    return out.splitlines()


def test_history_shows_who_when_and_what_changed(made: Made) -> None:
    text = "\n".join(lines(made, "history", "/app/a"))
    assert text.startswith(f"{EPOCH + 5:#x}  2023-11-")
    for words in (
        "created        session 0x1000000000001 from 10.0.0.7:41000 as sasl:bob  version 0\n    + text",
        "    - v4\n    + m",
        "    - world:anyone:cdrwa\n    + digest:u:p:cdrwa",
        "part 2 of 2 of a multi",
    ):
        assert words in text
    assert "because its session ended" in "\n".join(lines(made, "history", "/app/other"))
    assert lines(made, "history", "/app/a", "--at", str(EPOCH + 5)) == lines(made, "history", "/app/a")[:2]


def test_pages_of_history_put_together_are_the_whole(made: Made) -> None:
    whole = lines(made, "history", "/many", "--children", "--json")
    pages: list[str] = []
    after: list[str] = []
    while True:
        page = lines(made, "history", "/many", "--children", "--json", "--limit", "30", *after)
        last = json.loads(page[-1])
        if set(last) != {"after"}:
            break
        pages += page[:-1]
        after = ["--after", last["after"]]
    assert pages + page == whole
    assert len(whole) > 100


def test_history_as_json_has_the_data(made: Made) -> None:
    values = [json.loads(line) for line in lines(made, "history", "/app/a", "--json")]
    assert [value["data"] for value in values] == ["text", "v1", "v2", "v3", "v4", "v4", "m"]
    assert [value["was"] for value in values] == [None, "text", "v1", "v2", "v3", "v4", "v4"]
    assert (values[-1]["part"], values[-1]["parts"]) == (2, 2)


def test_blame_names_sessions_and_their_lives(made: Made) -> None:
    found = lines(made, "blame", "/app/other")
    assert [line.split()[0] for line in found[1:-2]] == ["created", "data", "deleted"]
    assert "session 0xfffffffffffffff9 of server 255: opened at 0x100000002, " in "\n".join(found)
    assert "; ended at 0x2000000" in "\n".join(found)
    values = [json.loads(line) for line in lines(made, "blame", "/app/a", "--json")]
    assert {value["aspect"] for value in values} == {"created", "data", "acl", "children"}
    assert all(value["life"]["is_alive"] for value in values)


def test_the_origin_of_a_change_is_shown_or_marked_as_unknown(made: Made) -> None:
    bob = {"address": "10.0.0.7:41000", "identities": [{"scheme": "sasl", "id": "bob"}]}
    for command in (["history", "/app/a"], ["blame", "/app/a"], ["log", "--path", "/app/a"]):
        values = [json.loads(line) for line in lines(made, *command, "--json")]
        assert [value["origin"] for value in values if value["session"] == "0x1000000000001"] == [bob] * len(values)
        assert "from 10.0.0.7:41000 as sasl:bob" in "\n".join(lines(made, *command))
    assert [json.loads(line)["origin"] for line in lines(made, "blame", "/app/other", "--json")].count(None) == 1
    assert "session 0xfffffffffffffff9 from an unknown address" in "\n".join(lines(made, "blame", "/app/other"))


@pytest.mark.parametrize("command", ["history", "blame"])
@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["/app/never"], "/app/never was never there from 0x0 to 0x2000000"),
        (["/nowhere/at/all"], "there is /, which has "),
        (["app"], "a path begins with a slash"),
        (["/app", "--at", "2001-01-01"], "is before the start of the history"),
    ],
)
def test_a_path_that_never_existed_is_reported_in_one_line(
    made: Made, command: str, arguments: list[str], words: str
) -> None:
    code, out, errors = run([str(made.root), command, *arguments])
    assert (code, out) == (1, "")
    assert words in errors
    assert errors.count("\n") == 1


def test_an_invalid_cursor_is_reported(made: Made) -> None:
    code, _, errors = run([str(made.root), "history", "/app", "--after", "x"])
    assert code == 1
    assert "is not a cursor" in errors


def test_without_a_log_only_the_znode_itself_is_known(made: Made) -> None:
    snapshot: Path = sorted((made.root / "snapshots").iterdir())[0]
    code, out, errors = run([str(snapshot), "history", "/app/a"])
    assert code == 0
    assert "`zkstore backup --history`" in errors
    assert "found" in out
    assert "before history begins" in out


MANY_LINES = b"\n" * 7000 + b"0123456789"
WIDE = "ö".encode() * 70


@pytest.mark.parametrize(
    ("was", "now", "expected"),
    [
        (b"a", b"b", ["- a", "+ b"]),
        (None, b"b", ["- null", "+ b"]),
        (b"a", b"a", ["  the same data again"]),
        (b"\0\1", b"\xff", ["- 2 bytes  0x0001", "+ 1 byte  0xff"]),
        (b"x\na\ny\nz\n", b"x\nb\ny\nz\n", ["@@ -1,3 +1,3 @@", " x", "-a", "+b", " y"]),
        (b"a\r\n", b"a\n", ["  only line ends differ"]),
        (b"x" * 99 + b"a", b"x" * 99 + b"b", ["- from byte 89: xxxxxxxxxxa", "+ from byte 89: xxxxxxxxxxb"]),
        (MANY_LINES + b"a", MANY_LINES + b"b", ["@@ -7000,2 +7000,2 @@", " ", "-0123456789a", "+0123456789b"]),
        (WIDE + b"\xc3\xa9", WIDE + b"\xc3\xa8", ["- from byte 120: ööööööööööé", "+ from byte 120: ööööööööööè"]),
    ],
)
def test_data_differences_are_short(was: bytes | None, now: bytes | None, expected: list[str]) -> None:
    assert list(data_difference(was, now)) == expected


def test_blame_knows_sessions_and_members_without_a_replay_of_the_log(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def reconfig(server_id: int) -> ReconfigTxn:
        return ReconfigTxn(RECONFIG, 0, 0, 1, b"server.%d=localhost:2888:3888:participant" % server_id)

    history, store = History(), Store.open(tmp_path)
    store.recover()
    store.append([history.add(open_session(), create(b"/a")), history.add(reconfig(512))])
    history.checkpoint(store)
    store.take_snapshot()
    store.append([history.add(create(b"/a/b")), history.add(reconfig(256))])
    store.log.drop_before(store.snapshots.all()[0].zxid, at_most=100)
    store.close()
    made = Made(tmp_path, history, {})
    monkeypatch.delattr(Overlay, "_apply")
    life = "opened before the log begins; it is still open; timeout 30 s"
    assert lines(made, "blame", "/a/b")[-1].endswith(f" of server 256: {life}")
    assert lines(made, "blame", "/a/b", "--at", hex(made.end - 1))[-1].endswith(f" of server 512: {life}")
