import gzip
import json
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.offline.backup.trees import loaded
from tests.offline.tree_content import TreeContent
from tests.trials import trials
from zkstore.errors import DamageError, FormatTooNewError, StorageError
from zkstore.model import record as records_
from zkstore.model.acl import OPEN_ACL, Acl
from zkstore.model.record import stat_of
from zkstore.model.stat import ZERO_STAT, Stat, children_created
from zkstore.model.tree import SessionRecord, Tree
from zkstore.offline.backup import jsonlines, jsonlines_reader
from zkstore.storage.log_metadata import Epochs

LONG = st.integers(-(1 << 63), (1 << 63) - 1)
INT = st.integers(-(1 << 31), (1 << 31) - 1)
TEXT = st.text(st.characters(codec="utf-8"))
ACLS = st.one_of(st.just(OPEN_ACL), st.lists(st.builds(Acl, INT, TEXT, TEXT), max_size=3).map(tuple))
ORDINARY, CONTAINER, TTL = 0, records_.CONTAINER_OWNER, records_.ttl_owner(5000)


def tree_of(*znodes: tuple[bytes, bytes]) -> Tree:
    return loaded({**Tree.new().records, **dict(znodes)}, {}, 7)


def written(tmp_path: Path, tree: Tree) -> Path:
    file = tmp_path / "tree.jsonl"
    jsonlines.write(TreeContent(tree), Epochs(3, 2), file, lambda _: None)
    return file


@pytest.mark.thorough
@settings(max_examples=trials(100))
@given(st.data())
def test_what_is_written_is_read_back_exactly(tmp_path_factory: pytest.TempPathFactory, data: st.DataObject) -> None:
    sessions = data.draw(
        st.dictionaries(LONG.filter(bool), st.builds(SessionRecord, INT, st.binary(max_size=20)), max_size=3),
        label="sessions",
    )
    records = dict(Tree.new().records)
    names = data.draw(
        st.lists(st.sampled_from([b"/a", b"/\xc3\xbc", b"/b\xff", b'/"\\', b"/zz"]), unique=True), label="names"
    )
    owners = st.sampled_from([ORDINARY, CONTAINER, TTL, *(each for each in sessions if each not in (CONTAINER, TTL))])
    for name in names:
        owner = data.draw(owners, label="owner")
        content = data.draw(st.none() | st.binary() | TEXT.map(str.encode), label="data")
        fields = [data.draw(each) for each in (LONG, LONG, LONG, LONG, INT, INT, INT)]
        shown = 0 if owner in (CONTAINER, TTL) else owner
        stat = Stat(*fields, shown, len(content or b""), 0, data.draw(LONG))
        has_overflowed = data.draw(st.booleans(), label="has overflowed")
        records[name] = records_.make(content, stat, data.draw(ACLS, label="acl"), owner, has_overflowed=has_overflowed)
    root = records_.stat_of(records[b"/"])._replace(num_children=1 + len(names))
    records[b"/"] = records_.make(b"", root)
    tree = loaded(records, sessions, data.draw(st.integers(0, (1 << 63) - 1), label="zxid"))
    file = written(tmp_path_factory.mktemp("lines"), tree)
    assert json.loads(file.read_bytes().splitlines()[0])["version"] == (2 if tree.overflowed else 1)
    found = jsonlines_reader.read(file, lambda _: None)
    assert (found.records, found.sessions) == (records, sessions)
    assert (found.zxid, found.epochs) == (tree.zxid, Epochs(3, 2))


def test_numbers_of_64_bits_are_text_and_data_that_is_no_text_is_base64(tmp_path: Path) -> None:
    record = records_.make(b"\xff", Stat(1 << 60, 2, 3, 4, 5, 6, 7, 0, 1, 0, 8))
    tree = tree_of((b"/x", record), (b"/y", records_.make(None, ZERO_STAT)))
    lines = {
        line["path"]: line
        for line in map(json.loads, written(tmp_path, tree).read_bytes().splitlines())
        if "path" in line
    }
    assert lines["/x"]["stat"]["czxid"] == "0x1000000000000000"
    assert lines["/x"]["data_base64"] == "/w=="
    assert lines["/y"]["data"] is None
    assert lines["/x"]["acl"] == [[31, "world", "anyone"]]


def test_a_znodes_line_is_compact_json_with_its_keys_in_a_fixed_order(tmp_path: Path) -> None:
    record = records_.make('ü"\n'.encode(), Stat(-1, 2, 3, 4, -5, 6, 7, 0, 4, 0, 8), (Acl(1, "sasl", "é"),), CONTAINER)
    assert written(tmp_path, tree_of((b"/x", record))).read_text().splitlines()[2] == (
        r'{"path":"/x","data":"ü\"\n","stat":{"czxid":"0xffffffffffffffff","mzxid":"0x2","ctime_ms":3,"mtime_ms":4,'
        '"version":-5,"cversion":6,"aversion":7,"ephemeral_owner":"0x0","data_length":4,"num_children":0,'
        '"pzxid":"0x8"},"acl":[[1,"sasl","é"]],"owner":"0x8000000000000000"}'
    )


def test_an_untouched_export_is_read_without_the_general_parser(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    values = (None, b"", b"text", b"\xff", 'ü"\\\n'.encode())
    stats = [Stat(1 << 60, 2, 3, 4, -5, 6, 7, 0, len(data or b""), 0, 8) for data in values]
    znodes = [
        (b"/%d" % at, records_.make(data, stats[at], owner=TTL if at % 2 else 0)) for at, data in enumerate(values)
    ]
    tree = tree_of((b"/", records_.make(b"", Stat(*[0] * 9, 1 + len(values), 0))), *znodes)
    monkeypatch.delattr(jsonlines_reader._LineParser, "_add_line")
    assert jsonlines_reader.read(written(tmp_path, tree), lambda _: None).records == tree.records


def test_a_line_written_by_hand_needs_its_path_only(tmp_path: Path) -> None:
    file = tmp_path / "hand.jsonl"
    file.write_text(
        '{"format": "zkstore tree", "version": 1, "zxid": "0x1"}\n'
        '{"path": "/config", "data": "a=1"}\n\n{"path": "/config/below"}\n'
    )
    found = jsonlines_reader.read(file, lambda _: None)
    assert records_.data_of(found.records[b"/config"]) == b"a=1"
    stats = {path: records_.stat_of(record) for path, record in found.records.items()}
    assert (stats[b"/"].num_children, stats[b"/config"].num_children, stats[b"/config"].data_length) == (2, 1, 3)
    assert b"/zookeeper/config" in stats


def test_an_edited_line_is_detected_and_the_error_says_how_to_confirm_it(tmp_path: Path) -> None:
    file = written(tmp_path, tree_of((b"/x", records_.make(b"before", ZERO_STAT))))
    file.write_text(file.read_text().replace("before", "after"))
    with pytest.raises(DamageError, match=r"digest.*take the digest out of the first line"):
        jsonlines_reader.read(file, lambda _: None)
    header, *rest = file.read_text().splitlines()
    without = {name: value for name, value in json.loads(header).items() if name != "digest"}
    file.write_text("\n".join([json.dumps(without), *rest]))
    assert records_.data_of(jsonlines_reader.read(file, lambda _: None).records[b"/x"]) == b"after"


@pytest.mark.parametrize(
    ("line", "complaint"),
    [
        ("no json", "line 2"),
        ("[]", "line 2"),
        ('{"path": null}', "line 2.*null"),
        ('{"data": "x"}', "line 2.*it has no path"),
        ('{"path": "x"}', "line 2.*'x' is not a valid znode path: it does not begin with a slash"),
        ('{"path": "/x/"}', "line 2.*ends with a slash"),
        ('{"path": "/x", "value": "a"}', "line 2.*a znode has no 'value'; it may have acl, data"),
        ('{"path": "/x", "Data": "a"}', "line 2.*a znode has no 'Data'; did you mean data?"),
        ('{"session": "0x5", "timeout": 4000}', "line 2.*a session has no 'timeout'; did you mean timeout_ms?"),
        ('{"path": "/x", "data": "a", "data": "b"}', "line 2.*data is given twice"),
        ('{"path": "/x", "data": "a", "data_base64": "YQ=="}', "line 2.*there is data, and data_base64, too"),
        ('{"path": "/x", "acl": [{"perms": "r"}]}', r'line 2.*an ACL has entries such as \[31, "world", "anyone"\]'),
        ("{'path': '/x'}", "line 2.*no JSON: Expecting property name enclosed in double quotes"),
        ('{"path": "/x', r"line 2.*no JSON: [A-Z]\w+ \w+ (?!at )\w+ at character \d"),
        ('[{"path": "/x"}]', "line 2.*a list begins here"),
        ('{"path": "/x", "stat": {"size": 1}}', "line 2.*a Stat has no size"),
        ('{"path": "/x", "stat": {"version": 5000000000}}', "line 2.*does not fit"),
        ('{"path": "/x", "stat": {"czxid": "0x1ffffffffffffffff"}}', "line 2.*more than 64 bits"),
        ('{"path": "/x", "data_base64": "?"}', "line 2"),
        ('{"path": "/x", "owner": "0x5"}', "/x is an ephemeral of session 0x5"),
        ('{"path": "/x/y"}', "children of /x, and no line"),
        ('{"session": "0x5"}', "line 2.*timeout_ms"),
        ('{"session": "0x5", "timeout_ms": 3000000000}', "line 2.*3,000,000,000 ms"),
        ('{"path": "/x", "acl": []}', "line 2.*lets everybody do everything"),
        ('{"path": "/x", "acl": [[4294967295, "world", "anyone"]]}', "line 2.*an ACL has entries such as"),
        (
            '{"session": "0x5", "timeout_ms": 3000}\n{"path": "/x", "owner": "0x5"}\n{"path": "/x/y"}',
            "/x is an ephemeral, and has children",
        ),
        ('{"path": "/x"}\n{"path": "/x"}', "line 3.*two lines"),
    ],
)
def test_bad_lines_are_named(tmp_path: Path, line: str, complaint: str) -> None:
    file = tmp_path / "bad.jsonl"
    file.write_text('{"format": "zkstore tree", "version": 1, "zxid": "0x1"}\n' + line + "\n")
    with pytest.raises(StorageError, match=rf"bad\.jsonl: .*{complaint}"):
        jsonlines_reader.read(file, lambda _: None)


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | TEXT,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(TEXT, inner, max_size=3),
    max_leaves=5,
).filter(lambda value: value is not None and not isinstance(value, str))


@settings(deadline=None)
@given(st.lists(JSON, min_size=1, max_size=3), st.sampled_from([None, 2]), st.booleans())
def test_data_that_is_json_is_taken_as_it_is_written(
    tmp_path_factory: pytest.TempPathFactory, every: list[Any], indent: int | None, has_mark: bool
) -> None:
    file = tmp_path_factory.mktemp("json") / "tree.jsonl"
    objects = [{"format": "zkstore tree", "version": 1, "zxid": "0x1"}]
    objects += [{"path": f"/{number}", "data": value} for number, value in enumerate(every)]
    lines = [json.dumps(each, indent=indent, ensure_ascii=has_mark) for each in objects]
    file.write_text("\n".join(lines), encoding="utf-8-sig" if has_mark else "utf-8")
    records = jsonlines_reader.read(file, lambda _: None).records
    for number, value in enumerate(every):
        data = (records_.data_of(records[b"/%d" % number]) or b"").decode()
        assert json.loads(data) == value
        assert data in lines[number + 1]


def test_a_number_keeps_its_digits(tmp_path: Path) -> None:
    file = tmp_path / "tree.jsonl"
    line = '{"path": "/x", "data" : {"rate": 1.10, "id": 12345678901234567890.5} , "owner": "0x0"}'
    file.write_text('{"format": "zkstore tree", "version": 1, "zxid": "0x1"}\n' + line)
    found = jsonlines_reader.read(file, lambda _: None)
    assert records_.data_of(found.records[b"/x"]) == b'{"rate": 1.10, "id": 12345678901234567890.5}'


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
@pytest.mark.parametrize("end", ["\n", "\r\n", " \n\n", "\r"])
def test_a_file_may_be_saved_by_any_editor_and_compressed(tmp_path: Path, encoding: str, end: str) -> None:
    lines = '{"format": "zkstore tree", "version": 1, "zxid": "0x1"}\n{"path": "/x", "data": "größe"}\n'
    saved = lines.replace("\n", end).encode(encoding)
    for name, content in (("saved", saved), ("saved.gz", gzip.compress(saved))):
        (tmp_path / name).write_bytes(content)
        found = jsonlines_reader.read(tmp_path / name, lambda _: None)
        assert records_.data_of(found.records[b"/x"]) == "größe".encode()


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-32"])
def test_a_file_in_another_wide_encoding_is_refused_with_the_cause(tmp_path: Path, encoding: str) -> None:
    (tmp_path / "saved").write_text('{"format": "zkstore tree", "version": 1, "zxid": "0x1"}', encoding)
    with pytest.raises(DamageError, match=r"saved:1: .* give UTF-8 text"):
        jsonlines_reader.read(tmp_path / "saved", lambda _: None)


def test_a_file_whose_name_ends_in_gz_is_compressed(tmp_path: Path) -> None:
    tree = TreeContent(tree_of((b"/a", records_.make(b"x" * 10_000, ZERO_STAT, OPEN_ACL, ORDINARY))))
    for name in ("tree.jsonl", "tree.jsonl.gz"):
        assert jsonlines.write(tree, Epochs(3, 2), tmp_path / name, lambda _: None) == len(tree.tree.records)
    assert gzip.decompress((tmp_path / "tree.jsonl.gz").read_bytes()) == (tmp_path / "tree.jsonl").read_bytes()


def test_a_truncated_compressed_file_is_reported(tmp_path: Path) -> None:
    file = tmp_path / "tree.jsonl.gz"
    file.write_bytes(gzip.compress(written(tmp_path, tree_of()).read_bytes())[:-9])
    with pytest.raises(DamageError, match=r"tree.jsonl.gz: the gzip data cannot be decompressed"):
        jsonlines_reader.read(file, lambda _: None)


def test_other_files_and_newer_ones_are_refused(tmp_path: Path) -> None:
    file = tmp_path / "other"
    too_high = b'{"format": "zkstore tree", "version": 1, "zxid": "0x8000000000000000"}\n'
    for content in (b"", b"\x01\xff", b"{}\n", b'{"format": "other", "version": 1}\n', b"[1]\n", too_high):
        file.write_bytes(content)
        with pytest.raises(DamageError, match="first line does not say"):
            jsonlines_reader.read(file, lambda _: None)
    file.write_text('{"format": "zkstore tree", "version": 3, "zxid": "0x1"}\n')
    with pytest.raises(FormatTooNewError):
        jsonlines_reader.read(file, lambda _: None)


def test_a_tree_that_is_not_what_its_digest_says_is_not_written(tmp_path: Path) -> None:
    tree = tree_of()
    tree.digest += 1
    with pytest.raises(DamageError, match="digest"):
        written(tmp_path, tree)
    assert list(tmp_path.iterdir()) == []


def test_nothing_is_overwritten_and_only_the_owner_may_read(tmp_path: Path) -> None:
    file = written(tmp_path, tree_of())
    assert file.stat().st_mode & 0o777 == 0o600
    with pytest.raises(StorageError, match="nothing is ever overwritten"):
        written(tmp_path, tree_of())


def test_a_rewritten_header_cannot_make_the_tree_older_than_its_znodes(tmp_path: Path) -> None:
    file = tmp_path / "chosen.jsonl"
    znode = '{"path": "/x", "stat": {"czxid": "0x100000002", "mzxid": "0x200000007", "pzxid": "0x100000002"}}'
    file.write_text('{"format": "zkstore tree", "version": 1, "zxid": "0x1"}\n' + znode)
    assert jsonlines_reader.read(file, lambda _: None).zxid == 0x200000007


def test_quota_stats_are_recounted_if_lines_were_edited(tmp_path: Path) -> None:
    """Otherwise a quota would count znodes whose lines were removed."""
    quota = "/zookeeper/quota/app"
    lines: list[dict[str, Any]] = [
        {"format": "zkstore tree", "version": 1, "zxid": "0x1"},
        {"path": "/app", "data": "abc"},
        {"path": "/app/left", "data": "de"},
        {"path": quota},
        {"path": f"{quota}/zookeeper_limits", "data": "count=5,bytes=-1"},
        {"path": f"{quota}/zookeeper_stats", "data": "count=50,bytes=900", "acl": [[1, "world", "anyone"]]},
    ]
    file = tmp_path / "changed.jsonl"
    file.write_text("\n".join(map(json.dumps, lines)))
    record = jsonlines_reader.read(file, lambda _: None).records[f"{quota}/zookeeper_stats".encode()]
    assert records_.data_of(record) == b"count=2,bytes=5"
    assert records_.stat_of(record).data_length == 15
    extras = records_.extras_of(record)
    assert extras is not None
    assert extras.acl == (Acl(1, "world", "anyone"),)


# --- counters of sequential names ---------------------------------------------------------------------

HEADER = '{"format": "zkstore tree", "version": 1, "zxid": "0x9"}'


def next_number(tmp_path: Path, *lines: dict[str, object], parent: bytes = b"/q") -> int:
    """Return the number of the next sequential znode that a client creates below `parent` after an import."""
    file = tmp_path / "hand.jsonl"
    file.write_text("\n".join([HEADER, *map(json.dumps, lines)]))
    stat = stat_of(jsonlines_reader.read(file, lambda _: None).records[parent])
    return children_created(stat.cversion, stat.num_children)


EXPORTED = {"path": "/q", "stat": {"cversion": 3, "num_children": 3}}
OLD = [{"path": f"/q/n-{number:010}", "stat": {"czxid": "0x5"}} for number in range(3)]


@pytest.mark.parametrize(
    ("lines", "number"),
    [
        ([{"path": "/q"}], 0),
        ([{"path": "/q"}, {"path": "/q/a"}, {"path": "/q/b"}], 2),
        ([{"path": "/q"}, {"path": "/q/n-0000000041"}], 42),
        ([{"path": "/q"}, OLD[2]], 3),
        ([EXPORTED, *OLD], 3),
        ([EXPORTED, *OLD[1:]], 3),
        ([EXPORTED, *OLD, {"path": "/q/n-0000000007"}], 8),
        ([EXPORTED, *OLD[1:], {"path": "/q/1700000000", "stat": {"czxid": "0x6"}}], 3),
        ([{"path": "/q"}, {"path": "/q/20261221123456"}, {"path": "/q/n-2147483647"}], 2),
    ],
)
def test_sequential_names_go_on_after_those_that_were_written_by_hand(
    tmp_path: Path, lines: list[dict[str, object]], number: int
) -> None:
    assert next_number(tmp_path, *lines) == number


def test_reserved_znodes_do_not_count_as_created(tmp_path: Path) -> None:
    assert next_number(tmp_path, {"path": "/n-a"}, parent=b"/") == 1
    assert next_number(tmp_path, parent=b"/zookeeper") == 0


def test_a_counter_that_has_overflowed_stays_where_it_is(tmp_path: Path) -> None:
    file = tmp_path / "hand.jsonl"
    znode = {"path": "/q", "stat": {"cversion": 10, "num_children": 2}, "overflowed": True}
    file.write_text("\n".join([HEADER, json.dumps(znode), '{"path": "/q/a"}']))
    stat = stat_of(jsonlines_reader.read(file, lambda _: None).records[b"/q"])
    assert (stat.num_children, children_created(stat.cversion, 1, has_overflowed=True)) == (1, 6 - (1 << 31))
