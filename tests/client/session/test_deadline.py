"""The client-side deadline of a session, against a scripted server in virtual time."""

from contextlib import suppress
from typing import Any

import pytest
import trio

from tests.client.session.scripted_ensemble import EXPIRED, STAT, Connect, serving
from zkstore.client import SessionLease, SessionState, Term, Watch
from zkstore.client.session.deadline import Deadline
from zkstore.errors import ConnectionLossError, SessionLostError
from zkstore.protocol.opcodes import Opcode

pytestmark = pytest.mark.trio


async def test_the_deadline_counts_from_when_the_answered_request_was_sent(
    server: Any, connect: Connect, autojump_clock: Any
) -> None:
    async with serving(server) as ensemble, connect() as client:
        await trio.sleep(1)
        ensemble.delay_s = 2
        await client.exists("/")
        assert client.time_left_s == pytest.approx(9.5 - 2)


@pytest.mark.parametrize(
    ("renew", "after"),
    [
        (None, ["suspended", "connected"]),
        (True, ["suspended", "expired", "connected"]),
        (False, ["suspended", "expired"]),
    ],
)
async def test_what_follows_a_long_silence_depends_on_renew_session(
    server: Any, connect: Connect, autojump_clock: Any, renew: bool | None, after: list[str]
) -> None:
    async with serving(server) as ensemble:
        async with connect(renew_session=renew) as client:
            states = client.states()
            ensemble.is_silent = True
            await trio.sleep(12)
            assert client.time_left_s == 0
            ensemble.is_silent = False
            await trio.sleep(12)
            assert (client.session_id, ensemble.closed) == ((2, [1]) if renew else (1, []))
        assert [state.value async for state in states if state is not SessionState.CLOSED] == ["connected", *after]


async def test_the_end_of_a_lease_ends_its_watches_and_its_requests_stay_out_of_the_next(
    server: Any, connect: Connect, autojump_clock: Any
) -> None:
    async with serving(server) as ensemble, connect() as client:
        lease, watch, ends, start = await client.session_lease(), Watch(), [], trio.current_time()
        lease.on_end(lambda: ends.append(trio.current_time() - start))
        lease.on_end(lambda: ends.append(-1))()
        await client.exists("/", watch=watch)
        ensemble.is_silent = True
        with pytest.raises(SessionLostError, match="was given up"):
            await watch.receive()
        assert ends == [pytest.approx(9.5)]
        ensemble.is_silent = False
        assert await client.exists("/") == STAT
        assert (await client.session_lease()).session_id == 2
        with pytest.raises(SessionLostError):
            await lease.client.exists("/")


async def test_a_lease_is_over_as_soon_as_a_pause_ends_and_the_pause_is_logged(
    server: Any, connect: Connect, autojump_clock: Any, caplog: pytest.LogCaptureFixture
) -> None:
    async with serving(server), connect() as client:
        lease = await client.session_lease()
        await trio.sleep(1.2)
        autojump_clock.jump(11)
        assert lease.is_over
        await trio.sleep(1)
        assert lease.is_over
    assert [record.getMessage()[:43] for record in caplog.records] == [
        "the event loop stood still for at least 10.",
        "session 0x1 was given up: no server confirm",
    ]


@pytest.mark.parametrize("asks_first", [False, True])
async def test_a_pause_that_ends_the_client_is_logged_once(
    server: Any, connect: Connect, autojump_clock: Any, caplog: pytest.LogCaptureFixture, asks_first: bool
) -> None:
    async with serving(server), connect(renew_session=False) as client:
        lease = await client.session_lease()
        await trio.sleep(1.2)
        autojump_clock.jump(11)
        if asks_first:
            with pytest.raises(SessionLostError):
                await lease.client.exists("/")
        await trio.sleep(1)
    assert caplog.text.count("the event loop stood still") == 1


async def test_a_pause_is_logged_even_if_it_begins_as_soon_as_the_client_is_connected(
    server: Any, connect: Connect, autojump_clock: Any, caplog: pytest.LogCaptureFixture
) -> None:
    clients = 20  # Trio wakes the program and the client's timers in a random order.
    async with serving(server):
        for _ in range(clients):
            async with connect():
                autojump_clock.jump(6.5)
                await trio.sleep(0.1)
    assert caplog.text.count("the event loop stood still") == clients


@pytest.mark.parametrize("multi", [None, EXPIRED], ids=["cut off from the leader", "expired at the leader"])
async def test_read_replies_alone_do_not_extend_a_lease_that_is_relied_on(
    server: Any, connect: Connect, autojump_clock: Any, multi: bytes | None
) -> None:
    async with serving(server) as ensemble, connect() as client:
        lease = await client.session_lease()
        with lease.relied_on():
            await trio.sleep(30)
            assert lease.time_left_s > 5.5
            ensemble.multi, start = multi, trio.current_time()
            while not lease.is_over:
                with trio.move_on_after(0.1), suppress(ConnectionLossError, SessionLostError):
                    await lease.client.exists("/")
                    await trio.sleep_forever()
            # The follower may have kept its last quarter of the timeout from the leader.
            assert trio.current_time() - start < 7.5


@pytest.mark.parametrize("held_s", [0, 0.6, 1.2, 2.4, 20.3])
async def test_a_lease_that_is_relied_on_outlasts_an_outage_of_half_the_timeout(
    server: Any, connect: Connect, autojump_clock: Any, held_s: float
) -> None:
    async with serving(server) as ensemble, connect() as client:
        lease = await client.session_lease()
        with lease.relied_on():
            await trio.sleep(held_s)
            server.unreachable = {client.server}
            await ensemble.connections[-1].stream.aclose()
            await trio.sleep(5)
            server.unreachable = set()
            await trio.sleep(20)
            assert not lease.is_over


async def test_a_server_that_falls_silent_is_left_in_time_for_another(
    server: Any, connect: Connect, autojump_clock: Any
) -> None:
    async with serving(server) as ensemble, connect("one:1,two:1,three:1") as client:
        lease = await client.session_lease()
        with lease.relied_on():
            await trio.sleep(20)
            ensemble.is_silent = True
            await trio.sleep(2)
            ensemble.is_silent = False  # but not the connection that has noticed
            await trio.sleep(20)
            assert (lease.is_over, client.connections) == (False, 2)


async def test_only_a_lease_that_is_relied_on_or_confirmed_makes_writes(
    server: Any, connect: Connect, autojump_clock: Any
) -> None:
    async with serving(server) as ensemble, connect() as client:
        lease = await client.session_lease()
        await lease.confirm()
        await trio.sleep(30)
        assert set(ensemble.opcodes) == {Opcode.PING}
        await lease.confirm()
        assert ensemble.opcodes.count(Opcode.MULTI) == 1
        with lease.relied_on():
            assert lease.time_left_s > 5.5


async def test_term_is_an_alias_of_the_session_lease(server: Any, connect: Connect, autojump_clock: Any) -> None:
    async with serving(server), connect() as client:
        assert await client.term() is await client.session_lease()
    assert Term is SessionLease


async def test_a_server_without_create2_is_asked_once_and_other_requests_do_not_suffer(
    server: Any, connect: Connect, autojump_clock: Any
) -> None:
    async with serving(server) as ensemble, connect() as client:
        async with trio.open_nursery() as nursery:
            for _ in range(3):
                nursery.start_soon(client.exists, "/")
                nursery.start_soon(client.create_with_stat, "/a")
        assert await client.create_with_stat("/a") == ("/a", STAT)
        assert ensemble.opcodes.count(Opcode.CREATE2) == 1


@pytest.mark.parametrize("rate", [15, 100])
@pytest.mark.parametrize("is_reading", [False, True])
async def test_a_pipeline_that_takes_longer_than_the_timeout_keeps_a_session_that_is_relied_on(
    server: Any, connect: Connect, autojump_clock: Any, rate: int, is_reading: bool
) -> None:
    async with serving(server) as ensemble, connect() as client:
        lease = await client.session_lease()
        with lease.relied_on():
            await trio.sleep(5)
            ensemble.delay_s = 1 / rate
            async with trio.open_nursery() as nursery:
                for _ in range(15 * rate):
                    nursery.start_soon(lambda: client.exists("/a") if is_reading else client.set("/a", b""))
            assert client.session_id == lease.session_id
            assert len(ensemble.connections) == 1


async def test_requests_that_were_held_back_fail_with_those_before_them(
    server: Any, connect: Connect, autojump_clock: Any
) -> None:
    async def write() -> None:
        with pytest.raises(ConnectionLossError):
            await client.set("/a", b"")

    async with serving(server) as ensemble, connect() as client:
        lease = await client.session_lease()
        with lease.relied_on():
            ensemble.delay_s = 0.2
            async with trio.open_nursery() as nursery:
                for _ in range(100):
                    nursery.start_soon(write)
                await trio.sleep(0.1)
                await ensemble.connections[0].stream.aclose()


@pytest.mark.parametrize(("written_s", "confirmed_s"), [(3.4, 0), (3.5, 1), (4.5, 2)])
async def test_a_late_commit_confirms_just_what_was_reported_before_the_write_was_sent(
    written_s: float, confirmed_s: float
) -> None:
    deadline = Deadline(0, timeout_s=10)
    deadline.rely(0)
    for pinged_s in range(1, 10):
        deadline.on_reply(pinged_s, pinged_s)
    deadline.on_commit(written_s, now_s=9)
    assert deadline.at_s == pytest.approx(confirmed_s + 9.5)


async def test_a_ping_counts_although_replies_to_older_requests_surround_it() -> None:
    deadline = Deadline(0, timeout_s=10)
    deadline.rely(0)
    deadline.on_reply(sent_s=1, now_s=3.9)
    deadline.on_reply(sent_s=4, now_s=4)
    deadline.on_reply(sent_s=1, now_s=4.3)

    deadline.on_commit(sent_s=6.4, now_s=7)
    assert deadline.at_s == pytest.approx(1 + 9.5)
    deadline.on_commit(sent_s=6.8, now_s=7)
    assert deadline.at_s == pytest.approx(4 + 9.5)
