"""`inspect`, `diff`, `verify`, `restore` and `export` on Apache's files and on archives."""

import csv
import gzip
import io
import json
import os
import shutil
import signal
import sqlite3
import subprocess
import sys
import tarfile
import tempfile
import zipfile
from base64 import b64decode
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from tests.offline.apache import incidents
from tests.offline.inspection.command_line import run
from tools.harness.fake_apache import formats as f
from tools.harness.servers.under_test import CHECKOUT
from zkstore import manual
from zkstore.apache.translation import translate
from zkstore.apache.txns import failed_codes
from zkstore.cli import diff, export, restore, verify
from zkstore.cli.main import main
from zkstore.history.trees import TreeHistory
from zkstore.model import record as records_
from zkstore.offline import archives
from zkstore.offline.any_source import identify, open_any
from zkstore.offline.apache import layout
from zkstore.offline.apache.log_index import LogIndex
from zkstore.offline.inspection.source_kind import SourceKind
from zkstore.testing.servers import Server

SAMPLES = CHECKOUT / "data/samples/apache-3.8.0"
OWN = CHECKOUT / "data/samples/released/74e34755"
PLAIN = SAMPLES / "plain/data"
LATER_MS = f.NOW_MS + 120_000
JOBS = [(f.CREATE, f.create(f"/app/job-{n}", b"xx", f.OPEN, n)) for n in (1, 2, 3)]
STORY = [
    f.body(1, f.CREATE_SESSION, f.i32(4000)),
    f.body(2, f.CREATE, f.create("/app", b"one", f.OPEN, 1)),
    f.body(3, f.MULTI, f.multi(*JOBS)),
    f.body(4, f.CREATE_SESSION, f.i32(4000), session_id=8),
    f.body(5, f.CREATE, f.create("/lock", None, f.OPEN, 2, ephemeral=True), session_id=8),
    f.body(6, f.SET_DATA, f.set_data("/app", b"=1+1", 1), time_ms=LATER_MS),
    f.body(7, f.CLOSE_SESSION, b"", session_id=8, cxid=0, time_ms=LATER_MS),
    f.body(8, f.DELETE, f.delete("/app/job-1"), time_ms=LATER_MS),
    f.body(9, f.CLOSE_SESSION, b"", time_ms=LATER_MS),
]
Capture = pytest.CaptureFixture[str]


@pytest.fixture
def story(tmp_path: Path) -> Path:
    return f.place(tmp_path / "zk", {"snapshot.0": f.snapshot(), "log.1": f.log(STORY)})


def ask(place: Path, command: str, *fields: str, says: str = "", code: int = 0) -> list[Any]:
    """Return some fields of each JSON line, after checking the exit code and stderr."""
    found, out, errors = run([str(place), *command.split(), "--json"])
    assert found == code, errors
    assert says in errors if says else "warning" not in errors
    rows = [tuple(value[name] for name in fields) for value in map(json.loads, out.splitlines())]
    return [row[0] if len(row) == 1 else row for row in rows]


def written(file: Path, content: bytes) -> Path:
    file.write_bytes(content)
    return file


# --- opening ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("name", "kind", "is_own"),
    [
        ("history.zkb", SourceKind.BACKUP, True),
        ("stopped.tar.gz", SourceKind.DIRECTORY, False),
        ("apache.tar.gz", SourceKind.APACHE, False),
    ],
)
def test_a_source_keeps_what_it_was_found_to_be(name: str, kind: SourceKind, is_own: bool) -> None:
    with open_any(SAMPLES.with_name("overflowed") / name) as (source, _):
        assert (source.identity.kind, source.identity.is_own) == (kind, is_own)


def test_an_unusable_path_is_identified_with_its_reason(tmp_path: Path) -> None:
    identity = identify(tmp_path)
    assert identity.kind is SourceKind.UNUSABLE and "this directory is empty" in str(identity.reason)


@pytest.mark.parametrize("name", ["plain", "gz", "snappy", "ensemble"])
def test_a_sample_shows_what_its_clients_saw(name: str) -> None:
    seen, root = json.loads((SAMPLES / name / "seen.json").read_text()), SAMPLES / name / "data"
    with open_any(root) as (source, _):
        view = source.view()
        assert {
            path.decode(): (records_.data_of(record) or b"", list(records_.stat_of(record)))
            for path, record in view.znodes()
            if path != b"/zookeeper/config"  # A server sets it without a txn.
        } == {
            path: (b64decode(znode["data"] or ""), znode["stat"])
            for path, znode in seen.items()
            if path != "/zookeeper/config"
        }
        assert view.counts == view.count()
        entries = LogIndex(layout.find(root).logs, lambda _: None).bodies(0, view.zxid)
        assert list(source.txns()) == [(zxid, translate(body).txn) for zxid, body in entries]
        assert not (source.report.findings or source.report.warnings)
    assert verify.main([str(root)]) == 0


@pytest.mark.parametrize("name", ["download", "wrong.gz", "data.mdb", "snapshot.db"])
@pytest.mark.parametrize("kind", ["plain", "gz", "snappy"])
def test_a_snapshot_opens_under_any_name(kind: str, name: str, tmp_path: Path) -> None:
    (snapshot,) = (SAMPLES / kind).rglob("snapshot.4e*")
    copy = written(tmp_path / name, snapshot.read_bytes())
    assert diff.main([str(copy), f"{snapshot.parent}@0x4e", "--stat"]) == 0


@pytest.mark.parametrize("kind", ["zip", "tar", "gztar", "bztar", "xztar"])
def test_an_archive_may_hold_a_separate_log_directory(kind: str, tmp_path: Path) -> None:
    data = f.place(tmp_path / "all/data", {"snapshot.0": f.snapshot()})
    logs = f.place(tmp_path / "all/logs", {"log.1.gz": gzip.compress(f.log(STORY))})
    archive = Path(shutil.make_archive(str(tmp_path / "a"), kind, data.parent)).rename(tmp_path / "attachment")
    assert ask(archive, "get /app", "data") == ask(data, f"get /app --log-directory {logs}", "data") == ["=1+1"]
    assert ask(data, "ls", "name", says="give --log-directory") == ["zookeeper"]


@pytest.mark.parametrize("copy", ["version-2.bak", "old", "backup/version-2", "version-2/old", "a/b/version-2"])
@pytest.mark.parametrize("copier", [shutil.copy, os.link])
def test_an_archive_opens_like_its_folder_with_a_copy_in_it(story: Path, copy: str, copier: Any) -> None:
    files = list((story / "version-2").iterdir())
    (story / copy).mkdir(parents=True)
    for file in files:
        copier(file, story / copy / file.name)
    shutil.copy(OWN / "plain.zkb", story)
    for kind in ("gztar", "zip"):
        archive = Path(shutil.make_archive(str(story), kind, story.parent, story.name))
        assert ask(archive, "get /app", "data") == ask(story, "get /app", "data") == ["=1+1"]


def test_an_archive_may_hold_the_logs_far_from_the_snapshots(tmp_path: Path) -> None:
    data = f.place(tmp_path / "all/data", {"snapshot.0": f.snapshot()})
    logs = f.place(tmp_path / "all/mnt/fast/zk", {"log.1": f.log(STORY)})
    for folder in (data, logs):
        shutil.copytree(folder / "version-2", folder / "version-2.bak")
    assert ask(Path(shutil.make_archive(str(tmp_path / "a"), "tar", data.parent)), "get /app", "data") == ["=1+1"]


@pytest.mark.parametrize(
    "words", ["verify", "verify --json", "inspect summary", "inspect summary --json", "inspect ls"]
)
@pytest.mark.parametrize("cut", ["log.1", "snapshot.0", "log/data.mdb", "tree/data.mdb"])
def test_a_message_names_the_archive_and_no_temporary_folder(
    story: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: Capture, words: str, cut: str
) -> None:
    if cut.endswith(".mdb"):
        shutil.rmtree(story)
        with closing(archives.Unpacker(lambda _: None)) as unpacker:
            shutil.copytree(unpacker.unpack(OWN / "stopped.tar.gz"), story)
    os.truncate(next(story.rglob(cut)), 100)
    archive = shutil.make_archive(str(story), "gztar", story)
    (scratch := tmp_path / "scratch").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(scratch))
    command, *rest = words.split()
    main([command, archive, *rest])
    shown = "".join(capsys.readouterr())
    assert str(scratch) not in shown
    if command == "verify":
        assert (f"{archive}/" if cut.endswith(".mdb") else cut) in shown


def test_our_own_files_open_in_an_archive_and_under_any_name(tmp_path: Path) -> None:
    with tarfile.open(OWN / "stopped.tar.gz") as tar:
        content = tar.extractfile(next(name for name in tar.getnames() if name.endswith("tree/data.mdb")))
        assert content is not None
        image = written(tmp_path / "image", content.read())
    backup = written(tmp_path / "backup", gzip.compress((OWN / "plain.zkb").read_bytes()))
    for place in (OWN / "stopped.tar.gz", image, backup):
        assert diff.main([str(place), str(OWN / "plain.zkb")]) == verify.main([str(place)]) == 0
    ask(OWN / "ensemble.tar.gz", "summary", says="there is data in 3 places", code=1)


def test_verify_takes_no_lock_on_a_read_only_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    with closing(archives.Unpacker(lambda _: None)) as unpacker:
        root = next(unpacker.unpack(OWN / "stopped.tar.gz").rglob("format")).parent
        (root / "lock").unlink(missing_ok=True)
        monkeypatch.setattr(os, "access", lambda _, mode: mode != os.W_OK)
        assert verify.main([str(root)]) == 0
        assert not (root / "lock").exists()


def test_an_archive_writes_only_into_its_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    scratch = tmp_path / "scratch"
    scratch.mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(scratch))
    with zipfile.ZipFile(tmp_path / "up", "w") as zipped:
        zipped.writestr("../../out", "x")
    ask(tmp_path / "up", "ls", says="leads out of this archive", code=1)
    with tarfile.open(tmp_path / "links", "w") as tar:
        link = tarfile.TarInfo("link")
        link.type, link.linkname = tarfile.SYMTYPE, str(scratch)
        for member in (link, tarfile.TarInfo("link/out"), tarfile.TarInfo(str(scratch / "absolute"))):
            tar.addfile(member)
        tar.add(PLAIN, "zk")
    assert ask(tmp_path / "links", "get /app", "data", says="'link' is a link") == ["three"]
    monkeypatch.setattr(archives, "BYTES_MAX", 1000)
    for large in (tmp_path / "links", written(tmp_path / "zeros", gzip.compress(bytes(1001)))):
        ask(large, "ls", says="unpacks to more than", code=1)
    assert not list(scratch.iterdir())


def test_the_web_ui_reads_past_trees_of_any_source(story: Path) -> None:
    with open_any(story) as (_, reopen), closing(TreeHistory(story, None, None, reopen=reopen)) as trees:
        assert trees.current().names(b"/app") == [b"job-2", b"job-3"]
        assert records_.data_of(trees.partial_at("0x5").get(b"/app") or b"") == b"one"


# --- what is uncertain --------------------------------------------------------------------------------


def test_an_ephemeral_without_a_session_is_shown_and_called_so(tmp_path: Path) -> None:
    file = written(tmp_path / "s", f.snapshot([*f.RESERVED, f.node("/ghost", persisted=f.stat(3, owner=9))]))
    assert ask(file, "sessions", "ephemerals", says="ephemeral without a session at 0x3: /ghost") == [["/ghost"]]


def test_a_fuzzy_snapshot_is_passed_over_or_called_so(story: Path) -> None:
    fuzzy = f.snapshot([*f.RESERVED, f.node("/app", b"=1+1", persisted=f.stat(6))], digest=(6, 1))
    file = written(story / "version-2/snapshot.2", fuzzy)
    assert ask(story, "get /app --at 3", "data") == ["one"]
    assert ask(file, "get /app", "data", says="snapshot.2 is fuzzy") == ["=1+1"]


def test_a_torn_log_gives_the_txns_before_the_tear(story: Path) -> None:
    torn = f.log(STORY, padding=0)[:-5]
    for padding, word, code in ((99, "torn", 0), (0, "cut short", 1)):
        f.place(story, {"log.1": torn + bytes(padding)})
        assert len(ask(story, "log", says=f"log.1 is {word}", code=code)) == 8
        assert verify.main([str(story)]) == code


def test_only_the_corrupt_entry_is_left_out(story: Path) -> None:
    f.place(story, {"log.1": f.log(STORY).replace(b"=1+1", b"=1+2")})
    assert ask(story, "log --from 5 --to 7", "zxid", says="log.1 is corrupt", code=1) == ["0x5", "0x7"]


def test_a_tree_after_a_gap_is_shown_but_not_restored(story: Path, zk_server: Server, capsys: Capture) -> None:
    f.place(story, {"log.1": f.log(STORY[:5]), "log.7": f.log(STORY[6:])})
    assert ask(story, "get /app", "data", says="lacks the changes of the txns between 0x5 and 0x7", code=1) == ["one"]
    ask(story, "ls --at 6", says="history covers 0x0 to 0x5", code=1)
    command = [str(story), "--subtree", "/app", "--to", zk_server.address]
    assert restore.main(command) == verify.main([str(story)]) == 1
    assert "Try an earlier --at" in capsys.readouterr().err
    assert restore.main([*command, "--at", "5"]) == diff.main([f"{story}@5", zk_server.address]) == 0


def test_a_member_that_was_sent_a_snapshot_has_two_histories_and_uncertain_ends(tmp_path: Path) -> None:
    files = {
        "log.100000001": f.log([f.body(0x100000001, f.CREATE, f.create("/old", b"x", f.OPEN, 1))]),
        "snapshot.200000005": f.snapshot(),
        "log.200000006": f.log([f.body(0x200000006, f.CREATE, f.create("/new", b"y", f.OPEN, 1))]),
    }
    member = f.place(tmp_path, files)
    (log,) = ask(member, "summary", "log", says="up to 0x100000001 may never have been committed")
    assert log["committed"] == "0x200000005"
    ask(member, "history /old", says="--at 0x100000001 shows the one before", code=1)
    assert ask(member, "history /old --at 0x100000001", "data", says="gap") == ["x"]
    assert ask(member, "blame /old --at 0x100000001", "aspect", says="gap") == ["created", "data"]


def test_a_txn_that_was_logged_twice_counts_once(story: Path) -> None:
    f.place(story, {"log.1": f.log(STORY[:6]), "log.4": f.log(STORY[3:])})
    assert ask(story, "log", "zxid", says="more than once") == [hex(zxid) for zxid in range(1, 10)]


def test_a_log_alone_has_a_history(tmp_path: Path) -> None:
    file = written(tmp_path / "some", f.log(STORY[3:]))
    assert ask(file, "summary", "kind", "zxid") == [("Apache log", "0x9")]
    assert ask(file, "history /app", "data", says="there is no snapshot") == [None, "=1+1"]


def test_a_cut_file_gets_a_sentence(tmp_path: Path) -> None:
    packed = [Path(shutil.make_archive(str(tmp_path / "a"), kind, PLAIN)) for kind in ("gztar", "zip")]
    for whole in (*SAMPLES.rglob("snapshot.4e*"), *packed):
        content = whole.read_bytes()
        for size in (0, 3, 12, 40, len(content) // 2, len(content) - 3):
            code, _, errors = run([str(written(tmp_path / "cut", content[:size])), "ls"])
            assert (code, errors[:17]) == (1, "zkstore inspect: "), (whole, size)


# --- questions ----------------------------------------------------------------------------------------


def test_the_log_shows_txns_as_apache_has_logged_them(story: Path) -> None:
    ttl, check = (f.CREATE_TTL, f.create_ttl("/t", b"v", f.OPEN, 3, 500)), (f.CHECK, f.check("/app", 2))
    records = [
        (f.MULTI, f.multi(check, ttl)),
        (f.MULTI, f.multi((f.DELETE, f.delete("/t")), (f.ERROR, f.i32(-101)))),
        (f.DELETE_CONTAINER, f.delete("/t")),
    ]
    f.place(story, {"log.a": f.log([f.body(zxid, *record) for zxid, record in enumerate(records, 10)])})
    assert [" ".join(line.split()[4:]) for line in run([str(story), "log", "--from", "10"])[1].splitlines()] == [
        "multi check /app version 2; createTTL /t v owner 0xff000000000001f4 ttl 500 ms",
        "multi -101 NoNode (failed: delete /t; error -101 NoNode)",
        "deleteContainer /t",
    ]
    assert run([str(story), "log", "--tail", "2"])[1].splitlines() == run([str(story), "log"])[1].splitlines()[-2:]
    failed = [{"type": "delete", "path": "/t"}, {"type": "error", "code": -101}]
    assert ask(story, "log --from 11 --to 11", "type", "changes", "failed") == [("multi", [], failed)]


@pytest.mark.parametrize("part", [(f.ERROR, f.i32(0)), (f.ERROR, f.delete("/app")), (f.CHECK, f.i32(0))])
def test_a_multi_that_apache_logged_while_it_applied_it_keeps_its_error(story: Path, part: tuple[int, bytes]) -> None:
    body = f.body(10, f.MULTI, f.multi(part, (f.ERROR, f.i32(-101)), (f.ERROR, f.i32(-2))))
    f.place(story, {"log.a": f.log([body])})
    assert ask(story, "log --from 10", "code") == [-101]
    assert failed_codes(body) == (0, -101, -2)


def test_writes_are_counted_by_client_path_kind_and_minute(story: Path) -> None:
    assert ask(story, "writes", "client", "writes", "bytes") == [("0x7", 8, 13), ("0x8", 3, 0)]
    assert ask(story, "writes --by path", "path", "writes") == [("/app/job-*", 4), ("/app", 2), ("/lock", 2)]
    assert ask(story, "writes --by kind --path /app/job-1", "kind", "writes") == [("create", 1), ("delete", 1)]
    assert ask(story, "writes --by minute", "writes") == [7, 0, 4]
    assert ask(story, "writes --by znode --from 2023-11-14T22:14Z --to 7", "znode") == ["/app", "/lock"]
    assert "127.0.0.1" in ask(OWN / "history.zkb", "writes", "client")


def test_sizes_and_growth_fold_names_that_look_alike(story: Path, capsys: Capture) -> None:
    assert ask(story, "du /app --fold", "path", "znodes", "bytes") == [("/app/job-*", 2, 24), ("/app", 1, 8)]
    assert diff.main([f"{story}@2", f"{story}@4", "--growth", "--json"]) == 1
    assert json.loads(capsys.readouterr().out) == {"path": "/app/job-*", "znodes": 3, "bytes": 36}


def test_a_session_is_called_closed_or_expired(story: Path) -> None:
    assert ask(story, "sessions --ended", "ending", "ephemerals") == [("expired", ["/lock"]), ("closed", [])]
    for command in (["log"], ["history", "/lock"], ["blame", "/lock"]):
        assert "(expired)" in run([str(story), *command])[1]


@pytest.mark.parametrize("text", ["=1+1", " +x", "-x", "@x", "\tx", "007", "1e5", "TRUE", "'x", 'a,"b"\n;=c'])
def test_text_stays_text_in_csv(text: str, story: Path) -> None:
    f.place(story, {"log.a": f.log([f.body(10, f.SET_DATA, f.set_data("/app", text.encode(), 2))])})
    rows = list(csv.DictReader(io.StringIO(run([str(story), "log", "--csv"])[1])))
    assert (len(rows), rows[-1]["data"]) == (12, text if text[0] == "a" else f"'{text}")


def test_the_database_has_znodes_sessions_and_changes(story: Path, tmp_path: Path) -> None:
    assert export.main(["--format", "sqlite", str(story), str(story / "version-2/log.1")]) == 1
    assert export.main(["--format", "sqlite", str(story), str(tmp_path / "db"), "--at", "8"]) == 0
    with closing(sqlite3.connect(tmp_path / "db")) as database:
        for query, rows in {
            "data, version, num_children FROM znodes WHERE path = '/app'": [("=1+1", 1, 2)],
            "session, state FROM sessions ORDER BY 1": [("0x7", "open"), ("0x8", "expired")],
            "zxid, part, path FROM changes WHERE type = 'delete'": [(7, 1, "/lock"), (8, 0, "/app/job-1")],
        }.items():
            assert database.execute(f"SELECT {query}").fetchall() == rows


def test_the_five_queries_of_the_manual_find_something(tmp_path: Path) -> None:
    queries = manual.page("analyse-files").partition("```sql\n")[2].split(";")[:-1]
    assert export.main(["--format", "sqlite", str(PLAIN), str(tmp_path / "db")]) == 0
    with closing(sqlite3.connect(tmp_path / "db")) as database:
        assert [bool(database.execute(query).fetchall()) for query in queries] == [True] * 5


# --- what people type, and what they have -------------------------------------------------------------


@pytest.mark.parametrize(
    ("typed", "suggested"),
    [
        ("200000007", "0x200000007 if it is hex"),
        ("20000000a", "Write 0x20000000a"),
        ("1700000000", "2023-11-14T22:13:20Z if it is a time"),
        ("1700000000250", "2023-11-14T22:13:20.250Z if it is a time"),
        ("20231114", "2023-11-14 if it is a time"),
        ("1400", "14:00 if it is a time"),
    ],
)
@pytest.mark.parametrize("flag", ["log --from", "log --to", "writes --from", "ls --at"])
def test_a_number_outside_the_history_is_refused(flag: str, typed: str, suggested: str, tmp_path: Path) -> None:
    member = f.place(incidents.member(tmp_path), {"snapshot.0": f.snapshot()})
    assert ask(member, f"{flag} {typed}", says=suggested, code=1) == []


def test_a_zxid_may_be_decimal_or_the_name_of_a_file(tmp_path: Path) -> None:
    member = incidents.member(tmp_path)
    doubt = "is not known to be committed"
    assert len(ask(member, f"log --from {incidents.LOG} --to {incidents.EPOCH + 6}", says=doubt)) == 2
    assert len(ask(member, "log --from 1", says=doubt)) == 12
    ask(PLAIN, "ls --at 2d", says='Write 0x2d for that, or "2d ago" for a time', code=1)


def test_an_export_replaces_only_an_export(tmp_path: Path) -> None:
    command = ["--format", "sqlite", str(OWN / "plain.zkb"), str(out := tmp_path / "out")]
    assert export.main(command) == export.main(command) == 0
    with closing(sqlite3.connect(out)) as database:
        database.execute("CREATE TABLE notes (text)")
    before = out.read_bytes()
    assert (export.main(command), out.read_bytes()) == (1, before)


@pytest.mark.parametrize("number", [signal.SIGHUP, signal.SIGTERM])
def test_a_signal_leaves_no_unpacked_archive(number: int, tmp_path: Path) -> None:
    archive = shutil.make_archive(str(tmp_path / "a"), "gztar", PLAIN)
    (scratch := tmp_path / "scratch").mkdir()
    program = f"""if True:
        import pathlib, signal
        from zkstore.offline.any_source import open_any
        signal.signal({number:d}, signal.SIG_DFL)
        with open_any(pathlib.Path({archive!r})), open_any(pathlib.Path({archive!r})):
            signal.raise_signal({number:d})"""
    done = subprocess.run([sys.executable, "-c", program], env={**os.environ, "TMPDIR": str(scratch)}, check=False)
    assert (done.returncode, list(scratch.iterdir())) == (-number, [])


def test_files_that_cannot_be_opened_are_called_what_they_are(tmp_path: Path) -> None:
    with zipfile.ZipFile(tmp_path / "both.zip", "w") as zipped:
        zipped.write(shutil.make_archive(str(tmp_path / "zk"), "gztar", PLAIN), "zk.tgz")
        zipped.writestr("README", "text")
    ask(tmp_path / "both.zip", "ls", says="holds another one, zk.tgz. Unpack it first", code=1)
    keepers = written(tmp_path / "snapshot_100.bin.zstd", b"\x28\xb5\x2f\xfd")
    for place in (keepers, tmp_path):
        ask(place, "ls", says="ClickHouse Keeper's files", code=1)


@pytest.mark.parametrize(
    ("names", "pattern"),
    [([f"b{n}" for n in (7, 9999, 10000, 123456)], "/b*"), (["3f9a1c", "a12345", "de4d01", "fe1234"], "/*")],
)
def test_one_family_of_names_has_one_row(names: list[str], pattern: str, tmp_path: Path) -> None:
    file = written(tmp_path / "s", f.snapshot([f.node(""), *(f.node(f"/{name}") for name in names)]))
    assert ask(file, "du --fold", "path", "znodes")[0] == (pattern, 4)
