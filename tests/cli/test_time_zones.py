"""A time on the command line is in the user's zone, also if a server in another zone resolves it."""

import os
import subprocess
import sys
import time
from datetime import datetime, timedelta, timezone
from pathlib import Path

import pytest

from tests.waiting import DEADLINE_S, wait_until
from zkstore import time_parsing
from zkstore.client import connect_blocking
from zkstore.testing.servers import Server


def printed_in_the_west(*words: str) -> str:
    command = [sys.executable, "-m", "zkstore", *words]
    return subprocess.check_output(command, env=os.environ | {"TZ": "WEST+5:17"}, text=True, timeout=DEADLINE_S)


def test_the_shell_and_a_backup_read_a_time_in_the_users_zone(tmp_path: Path) -> None:
    with Server(history_enabled=True) as server, connect_blocking(server.address) as client:
        good = client.set(client.create("/config"), b"good")
        wait_until(lambda: time.time() * 1000 > good.mtime_ms + 50)
        client.set("/config", b"bad")
        moment = datetime.fromtimestamp(good.mtime_ms / 1000, timezone(-timedelta(hours=5, minutes=17)))
        at = moment.replace(tzinfo=None).isoformat(timespec="milliseconds")
        assert printed_in_the_west("shell", "--server", server.address, "get", "/config", "--at", at) == "good\n"
        assert f"zxid {good.mzxid:#x};" in printed_in_the_west(
            "backup", server.address, str(tmp_path / "b"), "--at", at
        )


@pytest.mark.parametrize("text", ["0x17", "20260301", "now", "2h ago", "nonsense"])
def test_a_text_that_needs_no_zone_is_left_to_the_server(text: str) -> None:
    assert time_parsing.with_zone(text) == text


@pytest.mark.parametrize("text", ["2026-03-01", "2026-03-01 14:00", "2026-03-01 14:00:05", "2026-03-01T14:00:05.2Z"])
def test_a_time_keeps_its_precision_when_it_gets_a_zone(text: str) -> None:
    assert time_parsing.last_ms_of(time_parsing.with_zone(text), 0) == time_parsing.last_ms_of(text, 0)
