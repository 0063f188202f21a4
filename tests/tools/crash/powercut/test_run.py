"""Batches of power cuts: child processes, queries of real servers, and saved cases."""

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.waiting import wait_until
from tools.crash.powercut import loads, real_servers, run, startup
from tools.crash.powercut.campaign import Campaign, PowerCut, image_of
from tools.crash.powercut.events import Marker, Recording
from tools.crash.powercut.run import Batch

FROM_ANSWERS = [(5, 16, 0, 20), (0, 16, 30, 0), (-2, 16, 40, 0), (7, 20, 50, 0)]


def batch(tmp_path: Path, load: str, images: int = 40, servers: int = 0) -> Batch:
    return Batch(load, 0, images, servers, str(tmp_path / "scratch"), str(tmp_path / "output"))


def test_a_batch_cuts_its_load_and_starts_on_its_images(tmp_path: Path) -> None:
    outcome = run.run(batch(tmp_path, "agreement"))
    assert outcome.findings == [] and outcome.cases == []
    assert outcome.recordings > 3
    assert outcome.tally.images > 60


def test_batches_cycle_through_loads_and_seeds(tmp_path: Path) -> None:
    work = run.batches(("a", "b"), 5, 10, 1, tmp_path, tmp_path)
    taken = [next(work) for _ in range(4)]
    assert [(one.load, one.seed) for one in taken] == [("a", 5), ("b", 5), ("a", 6), ("b", 6)]
    assert len({one.scratch for one in taken}) == 4


def test_a_real_server_on_an_image_has_what_was_appended(tmp_path: Path) -> None:
    recording = loads.record("first start", 0, tmp_path / "recorded")
    plan = PowerCut(len(recording.events), "nothing", 0)
    startup.write_image(image_of(recording, plan), tmp_path / "image")
    store = startup.open_store(tmp_path / "image", recording.about)
    tree = store.recover().tree
    store.close()
    assert real_servers.query(tmp_path / "image", recording.about, tree) is None
    tree.records[b"/missing"] = tree.records[b"/"]
    assert real_servers.query(tmp_path / "image", recording.about, tree) is not None


def test_a_server_that_does_not_start_is_a_finding(tmp_path: Path) -> None:
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "format").write_bytes(b"nonsense")
    complaint = real_servers.query(tmp_path, {}, loads.HistoryWriter(loads.Random(0)).tree)
    assert "did not start serving" in str(complaint)


def test_a_failed_case_is_saved_and_can_be_replayed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(run.Campaign, "run", lambda self, images: iter([run.Defect(PowerCut(9, "all", 0), "made up")]))
    outcome = run.run(batch(tmp_path, "first start"))
    assert all("made up" in finding for finding in outcome.findings)
    case = Path(outcome.cases[0])
    assert (case / "finding.txt").read_text().endswith("made up\n")
    assert (case / "image" / "data").is_dir()
    said: list[str] = []
    assert run.replay(case, tmp_path / "again", said.append) is None
    assert any("the cut is before" in line for line in said)


def test_a_process_that_dies_leaves_its_case(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    work = batch(tmp_path, "first start")
    recording = loads.record("first start", 0, tmp_path / "recorded")
    Path(work.scratch).mkdir()
    recording.save(Path(work.scratch) / "recording")
    (Path(work.scratch) / "plan.json").write_text(json.dumps(PowerCut(9, "all", 0)))
    outcome = run._died(work, -signal.SIGBUS)
    assert outcome.findings == ["first start, seed 0: the process died with SIGBUS"]
    assert run.replay(Path(outcome.cases[0]), tmp_path / "again", lambda line: None) is None
    (Path(work.scratch) / "plan.json").unlink()
    assert "before the first cut" in run._died(work, 3).findings[0]


def test_each_cut_is_announced_before_its_image_is_started(tmp_path: Path) -> None:
    recording = loads.record("first start", 0, tmp_path / "recorded")
    noted: list[PowerCut] = []
    campaign = Campaign(recording, tmp_path / "image", about_to=noted.append)
    assert list(campaign.run(10)) == []
    assert len(noted) == 10


# --- real servers that are recorded -------------------------------------------------------------------------------


def test_the_highest_zxid_in_the_replies_becomes_the_marker() -> None:
    frames = b"".join(
        length.to_bytes(4, "big")
        + xid.to_bytes(4, "big", signed=True)
        + zxid.to_bytes(8, "big")
        + bytes(4)
        + bytes(length - 16)
        for xid, length, zxid, _ in FROM_ANSWERS
    )
    assert real_servers._reply_marker(3, frames) == Marker("told", 50)
    assert real_servers._reply_marker(3, frames[:20]) is None
    assert real_servers._reply_marker(3, b"imok") is None


def test_a_server_under_clients_survives_power_cuts(tmp_path: Path) -> None:
    [recording] = real_servers.record("server", 0, tmp_path / "recorded")
    kinds = {event.kind for event in recording.events if isinstance(event, Marker)}
    assert {"append", "done", "told", "taken"} <= kinds
    campaign = Campaign(recording, tmp_path / "image")
    assert list(campaign.run(60)) == []


@pytest.mark.long
def test_a_learner_survives_power_cuts(tmp_path: Path) -> None:
    kinds: set[str] = set()
    for recording in real_servers.record("learner", 0, tmp_path / "recorded"):
        kinds |= {event.kind for event in recording.events if isinstance(event, Marker)}
        assert list(Campaign(recording, tmp_path / "image").run(2_000)) == []
    assert {"install", "promise", "promised", "told", "begin"} <= kinds


BUSY_UNTIL_SIGNALLED = """
import os, pathlib, signal, socket, sys, threading
from tools.crash.powercut import real_servers

real_servers._relay_sigterm()
received, sockets = [], socket.socketpair()
sockets[0].setblocking(False)
signal.set_wakeup_fd(sockets[0].fileno(), warn_on_full_buffer=False)
signal.signal(signal.SIGTERM, lambda *_: received.append(None))
recorder = real_servers.Recorder(pathlib.Path(sys.argv[1]), {})

def contend_for_the_gil():
    while len(received) < 100:
        os.stat("/")

threading.Thread(target=contend_for_the_gil).start()
print("ready", flush=True)
contend_for_the_gil()
os._exit(0)
"""


@pytest.mark.thorough
def test_sigterm_never_deadlocks_a_recorded_server(tmp_path: Path, pytestconfig: pytest.Config) -> None:
    command = [sys.executable, "-c", BUSY_UNTIL_SIGNALLED, str(tmp_path)]
    with subprocess.Popen(command, cwd=pytestconfig.rootpath, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout.readline() == b"ready\n"
            wait_until(lambda: process.terminate() or process.poll() is not None)
        finally:
            process.kill()
    assert process.returncode == 0


def test_an_invalid_recording_is_refused(tmp_path: Path) -> None:
    (tmp_path / "recording").write_bytes(os.urandom(50))
    with pytest.raises((ValueError, TypeError)):
        Recording.load(tmp_path / "recording")
