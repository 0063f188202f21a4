"""The listener to which manually started shells on the old machines connect."""

import re
from contextlib import AsyncExitStack

import pytest
import trio
import trio.testing

from tests.waiting import DEADLINE_S
from zkstore.control.takeover import old_machines
from zkstore.control.takeover.old_machines import OldServer


@pytest.mark.trio
async def test_an_old_machine_may_connect_to_any_address_of_the_listener(monkeypatch: pytest.MonkeyPatch) -> None:
    """A name often has an address for IPv6 and one for IPv4, and not every machine reaches both."""
    listeners = [each for _ in range(2) for each in await trio.open_tcp_listeners(0, host="127.0.0.1")]

    async def addresses_of_a_name(port: int, *, host: str) -> list[trio.SocketListener]:
        return listeners

    monkeypatch.setattr(trio, "open_tcp_listeners", addresses_of_a_name)
    old = [OldServer(number, f"zk{number}", 2888, 3888, is_voter=True) for number in range(len(listeners))]
    async with AsyncExitStack() as stack:
        reception = await stack.enter_async_context(old_machines.listen_for_shells("op1:9000"))
        for server, listener in zip(old, listeners, strict=True):
            secret = re.search(r"echo ([0-9a-f]+)", reception.line(server, "script"))
            assert secret is not None
            caller = await stack.enter_async_context(await trio.testing.open_stream_to_socket_listener(listener))
            await caller.send_all(f"{secret[1]}\n".encode())
        with trio.fail_after(DEADLINE_S):
            machines = await reception.wait(stack)
    assert sorted(machine.server for machine in machines) == old
