"""Output that stands still holds up nobody."""

import json
import logging
import os

import pytest

from tests.waiting import DEADLINE_S
from zkstore.server.runtime import logs, output


@pytest.mark.parametrize("is_blocking", [True, False])
def test_lines_wait_for_a_full_pipe_and_lost_ones_are_counted(
    monkeypatch: pytest.MonkeyPatch, is_blocking: bool
) -> None:
    long_line = "x" * (2 << 20) + "\n"
    monkeypatch.setattr(output, "_QUEUED_BYTES_MAX", len(long_line) + 5_000)
    reading, writing = os.pipe()
    os.set_blocking(writing, is_blocking)
    with os.fdopen(reading) as reader, os.fdopen(writing, "w") as writer:
        stream = output.BackgroundStream(writer)
        logs.configure(stream, "info", {})
        stream.write(long_line)
        for number in range(100):
            logging.getLogger("test").info("%d", number)
        assert reader.readline() == long_line
        kept = 0
        while (message := json.loads(reader.readline())["message"]) == str(kept):
            kept += 1
        assert kept and message == f"{100 - kept} lines are lost, because the log's output was blocked"
        stream.write("it goes on\n")
        assert reader.readline() == "it goes on\n"
        stream.drain(DEADLINE_S)
