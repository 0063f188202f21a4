"""The event loop of a blocking client."""

import asyncio
import socket

import pytest

from zkstore.client.background import private_loop


def test_a_busy_loop_polls_its_sockets_at_intervals_and_not_in_each_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    now_s = 0.0
    monkeypatch.setattr(private_loop, "clock_s", lambda: now_s)

    async def stay_busy() -> None:
        for _ in range(10):
            await asyncio.sleep(0)

    async def main() -> None:
        nonlocal now_s
        received = []
        asyncio.get_running_loop().add_reader(near, lambda: received.append(near.recv(1)))
        far.send(b"x")
        await stay_busy()
        assert received == []
        now_s += 0.001
        await stay_busy()
        assert received == [b"x"]

    near, far = socket.socketpair()
    with near, far:
        asyncio.run(main(), loop_factory=private_loop.PrivateLoop)
