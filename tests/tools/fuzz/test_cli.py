"""The fuzzer runs, and its checks can fail."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.waiting import DEADLINE_S
from tools.fuzz import cli, targets
from tools.fuzz.targets import REQUESTS, run_input, seeds, step
from tools.fuzz.world import FuzzWorld
from tools.harness.servers.under_test import CHECKOUT
from zkstore.model.acl import OPEN_ACL
from zkstore.model.watches import Watches
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import CreateRequest, PathWatchRequest

pytestmark = pytest.mark.request_path

CREATE = CreateRequest(b"/a", b"1", OPEN_ACL, 0).encode()
GET = PathWatchRequest(b"/a", True).encode()
CORPUS = Path(__file__).parents[2] / "protocol" / "corpus"


def test_two_seconds_of_fuzzing_find_no_failure(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "tools", "fuzz-requests", "--seconds", "2", "--corpus", str(tmp_path)]
    done = subprocess.run(command, cwd=CHECKOUT, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_hypothesis_generates_the_inputs_without_atheris(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.unguided(1, tmp_path) == 0
    assert "all checks passed" in capsys.readouterr().out
    assert not list(tmp_path.iterdir())


def test_every_seed_is_a_valid_input() -> None:
    found = seeds()
    assert len(found) == len(set(found)) > 300
    for seed in found:
        run_input(seed)


def test_the_stored_corpus_passes_all_checks() -> None:
    kept = sorted(CORPUS.iterdir())
    assert len(kept) > 50
    for path in kept:
        run_input(path.read_bytes())


@pytest.mark.python_alone
def test_a_failing_input_is_saved_and_fails_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Reader, "boolean", lambda reader: {}[reader])
    with pytest.raises((KeyError, TypeError)):
        cli.unguided(30, tmp_path)
    kept = list(tmp_path.iterdir())
    with pytest.raises((KeyError, TypeError)):
        cli.replay(kept[-1:])
    monkeypatch.undo()
    assert cli.replay(kept) == 0


def test_the_requests_of_an_input_get_replies() -> None:
    world = FuzzWorld()
    client = world.client()
    client.request(Opcode.CREATE, CREATE)
    world.settle()
    client.request(Opcode.GET_DATA, GET, in_two_pieces=True)
    world.settle()
    assert len(client.output) == (20 + 6) + (20 + 5 + 68)
    world.check()


@pytest.mark.python_alone
def test_a_missing_reply_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    world = FuzzWorld()
    client = world.client()
    monkeypatch.setattr(client.connection.__class__, "reply", lambda *_: None)
    client.request(Opcode.EXISTS, GET)
    with pytest.raises(AssertionError, match=r"got no reply to \[1\]"):
        world.check()


@pytest.mark.python_alone
def test_a_watch_that_outlives_its_connection_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Watches, "drop", lambda *_: None)
    with pytest.raises(AssertionError, match="a watch outlives its connection"):
        run_input(bytes([REQUESTS, 0]) + step(Opcode.EXISTS, GET))


def test_a_record_that_does_not_survive_a_round_trip_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(PathWatchRequest, "encode", lambda record: CREATE)
    number = targets.EXAMPLES.index(PathWatchRequest(b"/a", True))
    with pytest.raises(AssertionError, match="came back as"):
        run_input(bytes([targets.RECORD, number]) + GET)
