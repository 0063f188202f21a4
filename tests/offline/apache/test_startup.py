"""What `verify` says about Apache's damaged directories, and what Apache's own loader does with them.

The loader is that of Debian's package. For another release, put its `java -cp ...` into TESTS_APACHE_COMMAND.
"""

import json
import os
import re
import shlex
import subprocess
from bisect import bisect_right
from pathlib import Path
from typing import Any

import pytest

from tests.offline.apache import incidents
from tests.offline.apache.incidents import EPOCH, INCIDENTS, LOG, OLD_LOG, SNAPSHOT, Incident, flip, half, txn
from tests.offline.backup.apache_server import require_apache
from tests.offline.inspection.command_line import run
from tests.trials import require
from tests.waiting import DEADLINE_S
from tools.harness.fake_apache import formats as f
from tools.harness.servers import under_test
from zkstore.cli import diff, import_, verify
from zkstore.offline.any_source import open_any
from zkstore.offline.apache.source import ApacheSource
from zkstore.server.runtime import memory

Capture = pytest.CaptureFixture[str]

_OLD, _CHECKED = "up to 3.8.3, 3.9.0 and 3.9.1", "3.8.4, 3.9.2, 3.9.3 and Debian's 3.8.0"
_RENEWED = "since 3.8.5 and 3.9.4"
RELEASES: dict[str, list[tuple[int, ...]]] = {
    "": [(0,)],
    "before 3.9.3": [(0,), (3, 9, 3)],
    "since 3.9.4": [(3, 9, 4)],
    _CHECKED: [(3, 8, 4), (3, 8, 5), (3, 9, 2), (3, 9, 4)],
    _RENEWED: [(3, 8, 5), (3, 9), (3, 9, 4)],
}
"""The releases at which a refusal begins and ends, in turn."""


def verified(capsys: Capture, places: tuple[Path, Path], *more: object) -> tuple[int, dict[str, Any]]:
    data, logs = places
    capsys.readouterr()
    code = verify.main(
        [str(data), *(["--log-directory", str(logs)] if logs != data else []), *map(str, more), "--json"]
    )
    return code, json.loads(capsys.readouterr().out)


def contents(root: Path) -> dict[Path, bytes]:
    return {file: file.read_bytes() for file in root.rglob("*") if file.is_file()}


def load_with_apache(places: list[tuple[Path, Path]]) -> tuple[tuple[int, ...], list[str]]:
    """Return Apache's release, and what it does on each dataDir and dataLogDir. It may change their files."""
    require("javac")
    if not (words := shlex.split(os.environ.get("TESTS_APACHE_COMMAND", ""))):
        require_apache()
        apache = under_test.apache()
        assert apache is not None
        words = list(apache.command)
    command = [words[0], *under_test.FAST_START_JAVA_OPTIONS, "-cp", words[words.index("-cp") + 1]]
    command += [str(Path(__file__).with_name("Loader.java")), *(str(each) for pair in places for each in pair)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    assert done.returncode == 0, done.stderr[-3000:]
    release, *lines = re.findall(r"(?m)^(?:starts|stops|\d+\.\d+\.\d+).*", done.stdout)
    return tuple(map(int, re.findall(r"\d+", release)[:3])), lines


@pytest.mark.heavy
@pytest.mark.interop
def test_apache_does_what_verify_foretells_and_starts_on_every_repaired_copy(tmp_path: Path, capsys: Capture) -> None:
    places, foretold, repaired = [], [], []
    for number, incident in enumerate(INCIDENTS.values()):
        data, logs = incident.write(tmp_path / str(number))
        with open_any(data, None if logs == data else logs) as (source, _):
            assert isinstance(source, ApacheSource)
            source.check()
            foretold.append(source.startup)
        new = tmp_path / f"new-{number}"
        repaired.append(verified(capsys, (data, logs), "--repair-to", new)[1])
        places += [(data, logs), (new, new)]
    release, lines = load_with_apache(places)
    if release == (3, 8, 0):  # Debian has added the ACL checks of 3.8.4 to it.
        release = (3, 8, 4)
    wrong = {}
    for name, startup, saved, before, after in zip(INCIDENTS, foretold, repaired, lines[::2], lines[1::2], strict=True):
        assert startup is not None
        refusal = next((each for each in startup.refusals if bisect_right(RELEASES[each.releases], release) % 2), None)
        if not (
            before.startswith("stops") and refusal.message in before
            if refusal
            else f"starts {startup.zxid:x} " in before
        ):
            wrong[name] = refusal, before
        if name == "a snapshot has a large value":  # Only a larger jute.maxbuffer can help, and the repair says so.
            assert "-Djute.maxbuffer=3145728" in saved["findings"][0]["message"]
        elif after != f"starts {saved['zxid'][2:]} {saved['apache_digest']}":
            wrong[f"{name}, repaired"] = saved, after
    assert wrong == {}


@pytest.mark.parametrize("name", INCIDENTS)
def test_verify_names_the_refusal_and_a_repair_saves_what_is_proved(name: str, tmp_path: Path, capsys: Capture) -> None:
    incident = INCIDENTS[name]
    places = incident.write(tmp_path / "old")
    before = contents(tmp_path / "old")
    code, found = verified(capsys, places)
    refusals = [each for each in found["apache"]["problems"] if each["kind"] == "refused"]
    refusals = [each for each in refusals if each["releases"].startswith(("all", "before"))]
    assert bool(refusals) == bool(incident.message)
    if refusals:
        assert (code, found["findings"][0]["kind"]) == (1, "refused")
        assert incident.message in refusals[0]["message"]
        assert refusals[0]["cure"]
    code, saved = verified(capsys, places, "--repair-to", tmp_path / "new")
    assert saved["zxid"] == hex(incident.saved)
    if incident.saved < EPOCH + 12 and not incident.sample and "torn" not in name:
        assert code == 1
    if code == 0 and not incident.sample and "quota" not in name and incident.saved == EPOCH + 12:
        assert diff.main([str(tmp_path / "new"), str(incidents.member(tmp_path / "whole")), "--stat"]) == 0
    assert contents(tmp_path / "old") == before


@pytest.mark.parametrize(
    ("name", "cure", "changes"),
    [
        ("currentEpoch is behind", "write 2 into currentEpoch", {"currentEpoch": b"2"}),
        ("acceptedEpoch is missing", "write 26 into acceptedEpoch", {"acceptedEpoch": b"26"}),
        ("a txn that the snapshot holds is corrupt", f"move {OLD_LOG} and all older logs away", {OLD_LOG: None}),
        ("the last log is all zeros", "move log.20000000d out of", {"log.20000000d": None}),
    ],
)
def test_a_cure_that_loses_nothing_is_preferred_and_works(
    name: str, cure: str, changes: dict[str, bytes | None], tmp_path: Path, capsys: Capture
) -> None:
    data, _ = INCIDENTS[name].write(tmp_path)
    assert verify.main([str(data)]) == 1
    out = capsys.readouterr().out
    assert f"Apache ZooKeeper does not start on these files.\n  cure for 1: {cure}" in out
    assert "resync it instead" in out
    for file, content in changes.items():
        (data / "version-2" / file).unlink(missing_ok=True)
        f.place(data, {} if content is None else {file: content})
    assert verify.main([str(data)]) == 0
    verdict, limits, claim = capsys.readouterr().out.splitlines()
    assert re.fullmatch(r"No obstacle to Apache ZooKeeper's start is known\. .* reach zxid 0x20000000c\.", verdict)
    assert limits.startswith("Not checked: zoo.cfg")
    assert re.match("all is well: .* were not checked", claim)


def test_a_large_txn_is_no_problem_with_the_maxbuffer_that_verify_names(tmp_path: Path, capsys: Capture) -> None:
    places = INCIDENTS["a session ends with too many ephemerals"].write(tmp_path)
    (problem,) = verified(capsys, places)[1]["apache"]["problems"]
    assert "0x20000000d in log.20000000d, the end of session 0x7" in problem["cause"]
    assert "-Djute.maxbuffer=3145728" in problem["cure"]
    assert verified(capsys, places, "--jute-maxbuffer", "3M")[0] == 0


@pytest.mark.thorough
@pytest.mark.parametrize("place", ["log", "snapshot"])
def test_only_apaches_own_limit_is_named_for_a_huge_value(place: str, tmp_path: Path, capsys: Capture) -> None:
    huge = bytes(65 << 20)
    changes = incidents.last_log(txn(13, huge), txn(14))
    if place == "snapshot":
        changes = {f"snapshot.{EPOCH + 12:x}": incidents.tree(12).replace(f.buffer(b"value 7."), f.buffer(huge))}
        changes = {name: f.sealed(content[:-13]) for name, content in changes.items()}
    places = Incident(changes).write(tmp_path)
    (problem,) = verified(capsys, places)[1]["apache"]["problems"]
    assert "is intact" in problem["cause"]
    assert f"-Djute.maxbuffer={66 << 20}" in problem["cure"]
    assert verified(capsys, places, "--jute-maxbuffer", "66M")[0] == 0
    assert import_.main([str(places[0]), str(tmp_path / "new")]) == 0
    assert run([str(tmp_path / "new"), "ls", "/"])[1].count("n1") == (6 if place == "log" else 4)


@pytest.mark.thorough
def test_a_huge_txn_is_found_behind_damage(tmp_path: Path) -> None:
    (name, content), *_ = incidents.last_log(txn(13), txn(14, bytes(65 << 20))).items()
    data, _ = Incident({name: flip(13)(content)}).write(tmp_path)
    assert "/n14" in run([str(data), "log"])[1]


def test_the_advised_repair_works_word_for_word(tmp_path: Path, capsys: Capture) -> None:
    places = Incident({incidents.NEW_LOG: flip(11)}, in_log_directory="log.*").write(tmp_path / "a b")
    (problem,) = verified(capsys, places)[1]["apache"]["problems"]
    words = shlex.split(problem["cure"].split("`")[1].replace("NEWDIR", str(tmp_path / "new")))
    assert verify.main([*words[2:], "--json"]) == 1
    assert json.loads(capsys.readouterr().out)["zxid"] == hex(EPOCH + 10)


@pytest.mark.parametrize("name", [name for name in INCIDENTS if re.search("log.* is missing|one zxid|is zeros", name)])
def test_a_start_that_silently_loses_txns_is_a_finding(name: str, tmp_path: Path, capsys: Capture) -> None:
    code, found = verified(capsys, INCIDENTS[name].write(tmp_path))
    assert code == 1
    assert {each["kind"] for each in found["apache"]["problems"]} & {"missing", "damaged"}


@pytest.mark.parametrize(
    ("name", "kinds"),
    [
        ("the replay numbers a missing ACL as before", {}),
        ("a write needs a missing ACL", {_OLD: "damaged", _CHECKED: "refused"}),
        ("a write needs a missing ACL that is set later", {_CHECKED: "refused", _RENEWED: "refused"}),
        ("a missing ACL gets the number of another", {_OLD: "damaged", _CHECKED: "damaged"}),
    ],
)
def test_a_missing_acl_is_named_with_the_releases_that_it_affects(
    name: str, kinds: dict[str, str], tmp_path: Path, capsys: Capture
) -> None:
    code, found = verified(capsys, INCIDENTS[name].write(tmp_path))
    assert {each["releases"]: each["kind"] for each in found["apache"]["problems"]} == kinds
    assert all("/job" in each["cause"] and "--repair-to" in each["cure"] for each in found["apache"]["problems"])
    assert code == bool(kinds)


def test_two_txns_with_one_zxid_name_both_files(tmp_path: Path) -> None:
    data, _ = INCIDENTS["two txns have one zxid"].write(tmp_path)
    code, _, errors = run([str(data), "log"])
    assert code == 1
    assert "log.200000009 and log.20000000b have two different txns with the zxid 0x20000000b" in errors


def test_a_directory_with_nothing_readable_still_gets_apaches_message(tmp_path: Path, capsys: Capture) -> None:
    assert verify.main([str(f.place(tmp_path, {"snapshot.0": b"", "log.1": b""}))]) == 1
    assert 'Apache stops with "No snapshot found' in capsys.readouterr().err


@pytest.mark.parametrize("name", [SNAPSHOT, LOG])
def test_a_flipped_version_is_one_damaged_file(name: str, tmp_path: Path, capsys: Capture) -> None:
    places = Incident({name: incidents.overwrite(7, b"\3")}).write(tmp_path)
    findings = verified(capsys, places)[1]["findings"]
    assert "damaged" in findings[0]["message"]
    assert all(name in each["message"] for each in findings)
    assert {f"n{n}" for n in range(1, 13)} <= set(run([str(places[0]), "ls"])[1].split())


@pytest.mark.parametrize("names", [[SNAPSHOT], [LOG], [OLD_LOG, LOG]])
def test_a_newer_format_is_named(names: list[str], tmp_path: Path, capsys: Capture) -> None:
    change = incidents.overwrite(7, b"\3" if len(names) > 1 else b"\3" + b"another layout" * 100)
    data, _ = Incident(dict.fromkeys(names, change)).write(tmp_path)
    assert verify.main([str(data)]) == 1
    assert "file format 3; only 2 is known" in capsys.readouterr().err


@pytest.mark.parametrize("intact_bytes", [0, 10, 20, 100])
@pytest.mark.parametrize("has_older", [False, True])
def test_a_repair_of_a_zeroed_snapshot_without_logs_saves_an_older_one_or_says_that_it_cannot(
    intact_bytes: int, has_older: bool, tmp_path: Path, capsys: Capture
) -> None:
    content = (incidents.SAMPLES / "plain/data/version-2/snapshot.4e").read_bytes()
    files = {f"snapshot.{EPOCH + 8:x}": content[:intact_bytes].ljust(len(content), b"\0")}
    data = f.place(tmp_path / "data", files | ({SNAPSHOT: incidents.tree(4)} if has_older else {}))
    assert verify.main([str(data), "--repair-to", str(tmp_path / "new")]) == 1
    errors = capsys.readouterr().err
    if has_older:
        assert {"n1", "n4"} <= set(run([str(tmp_path / "new"), "ls"])[1].split())
    else:
        assert "nothing can be saved" in errors and "--repair-to" not in errors
        assert not (tmp_path / "new").exists()


def test_a_repair_lists_what_is_lost_and_can_apply_it(tmp_path: Path, capsys: Capture) -> None:
    places = INCIDENTS["a txn is corrupt"].write(tmp_path)
    lost = verified(capsys, places, "--repair-to", tmp_path / "exact")[1]["left_out"]
    assert (lost["txns"], lost["paths"]) == (5, [f"/n{n}" for n in range(8, 13)])
    assert (tmp_path / "exact/myid").read_text() == "1\n"
    code, saved = verified(capsys, places, "--repair-to", tmp_path / "most", "--skip-damage")
    assert (code, saved["is_verified"], saved["znodes"]) == (1, False, 14)


def test_a_repair_goes_past_a_corrupt_txn_if_the_digest_shows_that_it_left_no_trace(
    tmp_path: Path, capsys: Capture
) -> None:
    def log(digest: int | None) -> bytes:
        sets = [f.set_data("/n1", b"value %d." % n, n - 12) for n in (13, 14)]
        return f.log([f.body(EPOCH + 13, f.SET_DATA, sets[0]), f.body(EPOCH + 14, f.SET_DATA, sets[1], digest=digest)])

    whole = Incident({"log.20000000d": log(None)}).write(tmp_path / "whole")
    digest = int(verified(capsys, whole, "--repair-to", tmp_path / "copy")[1]["apache_digest"], 16)
    for stated, zxid in ((digest, "0x20000000e"), (digest + 1, "0x20000000c")):
        places = Incident({"log.20000000d": log(stated).replace(b"value 13", b"valve 13")}).write(tmp_path / zxid)
        saved = verified(capsys, places, "--repair-to", tmp_path / f"new-{zxid}")[1]
        assert (saved["zxid"], saved["is_verified"]) == (zxid, True)


@pytest.mark.parametrize(
    ("name", "code"),
    [
        ("currentEpoch is behind", 0),
        ("a txn that the snapshot holds is corrupt", 0),
        ("the newest snapshot is empty", 0),
        ("the header of a log is corrupt", 0),
        ("an old server never wrote a snapshot", 0),
        ("the first snapshot is cut, and there is no other", 0),
        ("there is no snapshot", 1),
        ("the only snapshot is corrupt", 1),
        ("a cut snapshot's logs are purged", 1),
    ],
)
def test_a_repair_succeeds_only_with_every_write(name: str, code: int, tmp_path: Path, capsys: Capture) -> None:
    assert verified(capsys, INCIDENTS[name].write(tmp_path), "--repair-to", tmp_path / "new")[0] == code


def test_a_repair_without_the_log_directory_does_not_claim_every_write(tmp_path: Path, capsys: Capture) -> None:
    data, _ = INCIDENTS["the logs have their own directory"].write(tmp_path)
    assert verify.main([str(data), "--repair-to", str(tmp_path / "new")]) == 1
    assert "give --log-directory" in capsys.readouterr().out.splitlines()[-1]


def test_a_repair_writes_nothing_into_the_original(tmp_path: Path, capsys: Capture) -> None:
    data = incidents.member(tmp_path / "data")
    assert verify.main([str(data), "--repair-to", str(data / "new")]) == 1
    assert "which a repair never changes" in capsys.readouterr().err
    assert not (data / "new").exists()


def test_an_intact_snapshot_with_a_later_gap_wins_over_a_cut_one(tmp_path: Path) -> None:
    data, _ = Incident({SNAPSHOT: half, LOG: flip(7)}).write(tmp_path)
    code, out, _ = run([str(data), "ls"])
    assert (code, set(out.split())) == (1, {"zookeeper", *(f"n{n}" for n in range(1, 13) if n != 7)})


def test_a_nearly_whole_snapshot_wins_over_an_old_one_without_its_logs(tmp_path: Path) -> None:
    data, _ = Incident({SNAPSHOT: lambda content: content[:-30], OLD_LOG: None}).write(tmp_path)
    assert {"n1", "n3", "n12"} <= set(run([str(data), "ls"])[1].split())


def test_too_little_memory_gets_a_sentence_with_the_need(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(memory, "default_limit_bytes", lambda: 1 << 20)
    code, _, errors = run([str(f.place(tmp_path, {"snapshot.0": f.snapshot(), "log.1": f.log([txn(1)])})), "ls"])
    assert code == 1
    assert re.search(r"too little memory: its tree needs \D+[\d,]+ MiB.*`inspect log`", errors)
