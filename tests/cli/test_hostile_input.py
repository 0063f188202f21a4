"""Files and trees that are too deep, too long or ambiguous: a command does its work, or says why not in one line."""

import gzip
import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from zkstore.cli import import_
from zkstore.cli.inspect import program as inspect
from zkstore.cli.serve import program as serve
from zkstore.cli.shell import program as shell
from zkstore.model.record import stat_of
from zkstore.offline.backup import jsonlines_reader
from zkstore.server.config.value_cleanup import clean_value
from zkstore.testing.servers import Server

HEAD = '{"format": "zkstore tree", "version": 1, "zxid": "0x1"}\n'
DEEP_JSON = "[" * 500_000 + "]" * 500_000
LONG = "x" * 1_000_000
DEPTH = 1_500

Capture = pytest.CaptureFixture[str]


def refusal(tmp_path: Path, capsys: Capture, content: bytes, *flags: str) -> str:
    file = tmp_path / "tree.jsonl"
    file.write_bytes(content)
    assert import_.main([str(file), str(tmp_path / "data"), *flags]) == 1
    assert not (tmp_path / "data").exists()
    said = capsys.readouterr().err.splitlines()[-1]
    assert len(said) < 1_000
    return said


# --- import ---------------------------------------------------------------------------------------

BAD_FILES = {
    "deep first line": (f'{{"format": {DEEP_JSON}}}', "nested too deeply"),
    "deep data": (f'{HEAD}{{"path": "/a", "data": {DEEP_JSON}}}', "line 2 .* nested too deeply"),
    "deep with a digest": (f'{HEAD[:-2]}, "digest": "0"}}\n{DEEP_JSON}', "line 2 .* nested too deeply"),
    "endless version": ('{"format": "zkstore tree", "version": Infinity}', "the first line does not say"),
    "huge epoch": (f'{HEAD[:-2]}, "epochs": [{1 << 70}, 1]}}', "an epoch is 1180.* from 0 to 2,147,483,647"),
    "long format": (f'{{"format": "{LONG}"}}', "the format is 'xxx"),
    "long path": (f'{HEAD}{{"path": "{LONG}"}}', "is not a valid znode path: it does not begin with a slash"),
    "long path twice": (HEAD + f'{{"path": "/{LONG}"}}\n' * 2, "appears in two lines"),
    "long orphan": (f'{HEAD}{{"path": "/{LONG}/a"}}', "and no line for itself"),
    "long ephemeral": (f'{HEAD}{{"path": "/{LONG}", "owner": "0x5"}}', "which has no line"),
    "long key": (f'{HEAD}{{"{LONG}": 1}}', "a znode has no 'xxx"),
    "long key twice": (f'{HEAD}{{"{LONG}": 1, "{LONG}": 1}}', "is given twice"),
    "long field of a stat": (f'{HEAD}{{"path": "/a", "stat": {{"{LONG}": 1}}}}', "a Stat has no xxx"),
    "long entry": (f'{HEAD}{{"path": "/a", "acl": ["{LONG}"]}}', "an ACL has entries such as"),
    "long zxid": (f'{HEAD}{{"path": "/a", "stat": {{"czxid": "{LONG}"}}}}', "czxid: .* is no whole number"),
    "huge version": (f'{HEAD}{{"path": "/a", "stat": {{"version": {1 << 31}}}}}', "version is 2147483648; it has to"),
    "bare hexadecimal": (HEAD.replace("0x1", "10000002a"), "'10000002a' is ambiguous: write 0x10000002a"),
    "leading zeros": (f'{HEAD}{{"path": "/a", "stat": {{"mzxid": "0010"}}}}', "mzxid: '0010' is ambiguous"),
    "bare session": (f'{HEAD}{{"session": "1000000a", "timeout_ms": 1}}', "session: '1000000a' is ambiguous"),
    "empty lines": (HEAD + "\n" * 1_000_001, "no object ends in the 1,000,000 lines from line 2 on"),
}


@pytest.mark.parametrize("name", BAD_FILES)
def test_an_import_refuses_a_bad_file_in_one_short_line(tmp_path: Path, capsys: Capture, name: str) -> None:
    content, words = BAD_FILES[name]
    assert re.search(words, refusal(tmp_path, capsys, content.encode()))


def test_a_text_that_leaves_its_encoding_is_refused(tmp_path: Path, capsys: Capture) -> None:
    content = (HEAD + "\n" * 20_000).encode("utf-16") + b"\x00\xd8a\x00"
    assert "the text mixes encodings" in refusal(tmp_path, capsys, content)


@pytest.mark.thorough
def test_a_packed_line_of_two_gigabytes_is_refused_at_the_limit(tmp_path: Path, capsys: Capture) -> None:
    content = gzip.compress(f'{HEAD}{{"path": "/a", "data": "'.encode()) + gzip.compress(b"a" * (1 << 20)) * 2048
    assert "line 2 is longer than 100,663,296 bytes" in refusal(tmp_path, capsys, content)


@pytest.mark.parametrize("znode", ['{"path": "/a", "data": "%s"}\n', '{\n"path": "/a",\n"data": "%s"\n}\n'])
def test_a_flag_sets_the_limit_for_a_line(tmp_path: Path, capsys: Capture, znode: str) -> None:
    line = znode % ("a" * 100)
    said = refusal(tmp_path, capsys, (HEAD + line).encode(), f"--line-bytes-max={len(line) - 1}")
    assert f"line 2 is longer than {len(line) - 1} bytes" in said
    assert import_.main([str(tmp_path / "tree.jsonl"), str(tmp_path / "data"), f"--line-bytes-max={len(line)}"]) == 0


@pytest.mark.parametrize("written", ['"4294967338"', "4294967338", '"0x10000002a"', '" 0X10000002A"'])
def test_zxids_and_session_ids_are_decimal_without_0x(tmp_path: Path, written: str) -> None:
    file = tmp_path / "tree.jsonl"
    file.write_text(
        HEAD.replace('"0x1"', written)
        + f'{{"session": {written}, "timeout_ms": 4000}}\n'
        + f'{{"path": "/a", "stat": {{"czxid": {written}, "mzxid": {written}}}, "owner": {written}}}\n'
    )
    lines = jsonlines_reader.read(file, lambda _: None)
    stat = stat_of(lines.records[b"/a"])
    assert {lines.zxid, *lines.sessions, stat.czxid, stat.mzxid, stat.ephemeral_owner} == {0x10000002A}


@pytest.mark.parametrize("written", ["3", "3.0", '"3"'])
def test_a_version_is_read_as_spreadsheets_and_scripts_write_it(written: str) -> None:
    records = jsonlines_reader.znodes(f'{{"path": "/a", "stat": {{"version": {written}}}}}', "the file")
    assert stat_of(records[b"/a"]).version == 3


def test_a_session_id_may_be_negative_as_java_prints_it(tmp_path: Path) -> None:
    file = tmp_path / "tree.jsonl"
    file.write_text(f'{HEAD}{{"session": "-2", "timeout_ms": 4000}}\n{{"path": "/a", "owner": "0xfffffffffffffffe"}}')
    assert list(jsonlines_reader.read(file, lambda _: None).sessions) == [-2]


# --- settings -------------------------------------------------------------------------------------

BAD_SETTINGS = {
    "deep list": (f"tickTime = {DEEP_JSON}", "a value is nested too deeply"),
    "deep table": ("a = " + "{a = " * 5_000 + "1" + "}" * 5_000, "a value is nested too deeply"),
    "deep key": ("a." * 100_000 + "a = 1", ":1: this key is nested too deeply"),
    "deep heading": ("[" + "a." * 100_000 + "a]", ":1: this key is nested too deeply"),
    "long number": ("tickTime = " + "9" * 5_000, "not TOML"),
    "long hexadecimal number": ("tickTime = 0x" + "9" * 5_000, "tickTime: the number is too large"),
    "long value": (f'tickTime = "1{" " * 1_000_000}x"', "tickTime"),
    "long file": ("#" * 5_000_000, "longer than 4 MiB"),
}


@pytest.mark.parametrize("name", BAD_SETTINGS)
def test_a_server_refuses_bad_settings_in_one_short_line(tmp_path: Path, capsys: Capture, name: str) -> None:
    content, words = BAD_SETTINGS[name]
    (tmp_path / "zkstore.toml").write_text(content)
    assert (
        serve.main([str(tmp_path / "zkstore.toml"), "--host", "127.0.0.1", "--data-dir", str(tmp_path / "data")]) == 2
    )
    said = capsys.readouterr().err
    assert words in said
    assert len(said) < 5_000


def test_any_number_of_semicolons_after_a_value_is_ignored() -> None:
    assert clean_value("2181" + "; " * 5_000, may_have_comment=True).value == "2181"


# --- deep trees -----------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def deep(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """A server with /a/a/a and so on, made by an import."""
    root = tmp_path_factory.mktemp("deep")
    lines = (json.dumps({"path": "/a" * depth}) + "\n" for depth in range(1, DEPTH + 1))
    (root / "tree.jsonl").write_text(HEAD + "".join(lines))
    assert import_.main([str(root / "tree.jsonl"), str(root / "data")]) == 0
    with Server(root / "data") as server:
        yield server


@pytest.mark.thorough
def test_the_shell_draws_a_deep_tree(deep: Server, capsys: Capture) -> None:
    assert shell.main(["-server", deep.address, "tree", "/a"]) == 0
    assert capsys.readouterr().out.splitlines() == ["/a", *("    " * depth + "└── a" for depth in range(DEPTH - 1))]


@pytest.mark.thorough
def test_the_shell_gives_a_deep_tree_as_json(deep: Server, capsys: Capture) -> None:
    assert shell.main(["-server", deep.address, "--json", "tree", "/a"]) == 0
    assert '{"/a":' + '{"a":' * (DEPTH - 1) + "{}" + "}" * DEPTH in "".join(capsys.readouterr().out.split())


def test_a_cursor_that_is_no_zxid_is_refused(deep: Server, capsys: Capture) -> None:
    assert inspect.main([str(deep.data_dir), "log", "--after", "10000002a"]) == 1
    assert "'10000002a' is not a zxid" in capsys.readouterr().err
