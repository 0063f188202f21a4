"""Look-ups hold up nobody who has a last good address, and their failures are named."""

import socket
from queue import SimpleQueue

import pytest

from tests.waiting import DEADLINE_S, wait_until
from zkstore.net import resolver as resolving
from zkstore.net.resolver import Resolver, SocketAddress

Answers = SimpleQueue[str | OSError]


@pytest.fixture
def answers(monkeypatch: pytest.MonkeyPatch) -> Answers:
    """Let each look-up of zk2 wait for the next item."""
    queued: Answers = SimpleQueue()
    real = resolving.socket_addresses

    def look_up(host: str, port: int, flags: int = 0) -> list[SocketAddress]:
        answer = queued.get(timeout=DEADLINE_S) if host == "zk2" else host
        if isinstance(answer, OSError):
            raise answer
        return real(answer, port, flags)

    monkeypatch.setattr(resolving, "socket_addresses", look_up)
    return queued


def test_the_last_good_address_serves_until_a_late_answer_replaces_it(answers: Answers) -> None:
    resolver = Resolver()
    answers.put("127.0.0.2")
    for _ in range(3):
        assert resolver.resolve("zk2", 7) == [(socket.AF_INET, ("127.0.0.2", 7))]
    answers.put("127.0.0.3")
    wait_until(lambda: resolver.answers() == {"zk2": ("127.0.0.3",)})


def test_name_servers_that_fail_are_named(answers: Answers, caplog: pytest.LogCaptureFixture) -> None:
    answers.put(socket.gaierror(socket.EAI_AGAIN, "Try again"))
    with pytest.raises(
        OSError, match=r"name servers \(DNS\) fail, do not answer, or do not know this name \(try again\)"
    ):
        Resolver().resolve("zk2", 7)
    assert "zk2 cannot be looked up" in caplog.text and "/etc/resolv.conf" in caplog.text
