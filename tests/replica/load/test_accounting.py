"""The accounting of load by client and by path."""

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.replica.client import Client, Ops
from tests.replica.flow.turn_taking import TURN_NS, Frames
from tests.replica.load.znode_names import name
from tests.replica.world import World
from zkstore.protocol.jute import Reader
from zkstore.protocol.multi import MultiRequest
from zkstore.protocol.opcodes import Opcode
from zkstore.replica.flow.turns import SLICE_NS
from zkstore.replica.load import accounting
from zkstore.replica.load.accounting import MINUTE_MS, MINUTES, PERIOD_MS
from zkstore.replica.load.sampling import SAMPLES_PER_S, parts_of
from zkstore.replica.load.tables import COLUMNS, SHORT_SESSIONS, Period


def close_period(world: World, after_ms: int = PERIOD_MS) -> Period:
    world.replica.now_ms += after_ms
    world.replica.time_ms += after_ms
    world.replica.load.tick(0, 0.0)
    world.serve()
    return world.replica.load.recent[-1]


def by_pattern(period: Period, column: str) -> Counter[bytes]:
    sums: Counter[bytes] = Counter()
    for target, usage in period.paths.rows.items():
        sums[target.pattern] += round(usage[COLUMNS.index(column)])
    return +sums


def of_client(period: Period, client: Client, column: str) -> float:
    (usage,) = [usage for key, usage in period.clients.rows.items() if key.session_id == client.session_id]
    return usage[COLUMNS.index(column)]


def flood(client: Client, frames: bytes, times: int) -> None:
    for _ in range(times):
        client.receive(frames)
        client.output()


def test_a_light_load_is_counted_exactly_with_the_parts_of_its_multis(world: World) -> None:
    client = world.client()
    client.create(b"/log")
    for _ in range(3):
        client.multi(Ops.check(b"/log"), Ops.create(b"/log/entry-", flags=2), Ops.create(b"/log/entry-", flags=2))
        client.multi_read(Ops.get_data(b"/log/entry-0000000000"))
    period = close_period(world)
    assert by_pattern(period, "requests") == {b"/log": 4, b"/log/entry-*": 9}
    assert of_client(period, client, "requests") == 8, "the handshake counts too"


def test_a_long_multi_is_estimated_from_its_first_operations(world: World) -> None:
    client = world.client()
    client.multi(Ops.check(b"/"), *(Ops.create(b"/n%04d" % number) for number in range(1000)))
    counts = by_pattern(close_period(world), "requests")
    assert (counts[b"/"], counts[b"/n*"]) == (1, pytest.approx(1000, rel=0.02))


@given(st.sampled_from([*Opcode, 12345]), st.binary(max_size=60), st.integers(0, 200))
def test_any_bytes_can_be_sampled(opcode: int, junk: bytes, cut_at: int) -> None:
    multi = MultiRequest((Ops.create(b"/a", b"data"), Ops.check(b"/b")) * 3).encode()
    for body in (junk, multi[:cut_at] + junk):
        parts = parts_of(opcode, Reader(body))
        assert parts and all(part.path[:1] in (b"", b"/") and part.times >= 1 for part in parts)


def test_a_periodic_flood_is_estimated_from_few_samples(world: World) -> None:
    client, frames = world.client(), Frames()
    cycle = frames.exists(b"/hot") * 3 + frames.exists(b"/warm")
    for _ in range(2):
        close_period(world)
        flood(client, cycle * 100, 10)
    assert world.replica.load.requests._samples_left > 0
    period = close_period(world)
    assert by_pattern(period, "requests") == {b"/hot": pytest.approx(3000, 0.2), b"/warm": pytest.approx(1000, 0.3)}
    assert of_client(period, client, "requests") == 4000
    assert {sender.session_id for sender, _ in period.senders.rows} == {client.session_id}
    assert world.replica.load.rates_of(client.connection)["requests"] == 2000


def test_a_flood_of_multis_is_estimated_from_few_of_their_parts(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    client, added = world.client(), []
    reads = [Ops.get_data(b"/cold"), *[Ops.get_data(b"/hot")] * 7]
    monkeypatch.setattr(world.replica.load.namespaces, "add", lambda *arguments: added.append(arguments))
    counts: Counter[bytes] = Counter()
    for _ in range(10):
        added.clear()
        for _ in range(1000):
            client.multi_read(*reads)
        counts += by_pattern(close_period(world), "requests")
    assert len(added) < 5 * SAMPLES_PER_S, "two seconds of whole samples would be 16 times as many"
    assert counts == {b"/hot": pytest.approx(70_000, 0.1), b"/cold": pytest.approx(10_000, 0.2)}


def test_a_sudden_flood_is_not_sampled_request_by_request(world: World) -> None:
    flood(world.client(), Frames().exists(b"/hot") * 1000, 20)
    assert world.replica.load.requests._samples_left > -200
    assert by_pattern(close_period(world), "requests") == {b"/hot": pytest.approx(20_000, 0.5)}


def test_work_outside_of_requests_is_not_blamed_on_the_next_one(world: World) -> None:
    client, frames = world.client(), Frames()
    flood(client, frames.exists(b"/a") * 2000, 1)
    close_period(world)
    for _ in range(1000):
        world.replica.turns.work_ns += SLICE_NS
        flood(client, frames.exists(b"/first") + frames.exists(b"/second"), 1)
    counts = by_pattern(close_period(world), "requests")
    assert counts == {b"/first": pytest.approx(1000, 0.3), b"/second": pytest.approx(1000, 0.3)}


def test_events_and_held_watches_are_counted_by_client_and_by_path(world: World) -> None:
    writer, watchers = world.client(), [world.client() for _ in range(3)]
    writer.create(b"/config")
    for watcher in watchers:
        watcher.get_data(b"/config", watch=True)
    for number in range(500):
        watchers[0].exists(b"/tasks/%d" % number, watch=True)
    writer.set_data(b"/config")
    period = close_period(world)
    assert by_pattern(period, "events") == {b"/config": 3}
    assert by_pattern(period, "watches") == {b"/tasks/*": pytest.approx(2 * 500, 0.02)}
    assert [of_client(period, watchers[0], column) for column in ("events", "watches")] == [1, 2 * 500]


def test_clients_that_have_left_still_show_and_short_ones_by_their_address(world: World) -> None:
    heavy = world.client("10.0.0.1")
    flood(heavy, Frames().exists(b"/a") * 5000, 1)
    heavy.disconnect()
    for _ in range(200):
        world.client("10.0.0.2").close()
    period = close_period(world)
    assert of_client(period, heavy, "requests") == 5001
    short = [(key.host, usage[1]) for key, usage in period.clients.rows.items() if key.session_id == SHORT_SESSIONS]
    assert short == [("10.0.0.2", 400)]


def test_resetting_a_connections_stats_gives_no_negative_load(world: World) -> None:
    client = world.client()
    flood(client, Frames().exists(b"/a"), 10)
    close_period(world)
    client.connection.stats.reset()
    client.exists(b"/a")
    assert of_client(close_period(world), client, "requests") == 1


def test_memory_is_bounded_whatever_clients_send_and_the_heaviest_keeps_its_row(world: World) -> None:
    heavy, frames = world.client(), Frames()
    flood(heavy, frames.exists(b"/hot"), 80)
    for number in range(1000):
        world.replica.load.requests.adapt(1000)  # So every request is sampled.
        client = world.client(f"10.0.{number // 250}.{number % 250}")
        client.exists(b"/%b/%b/%b" % (name(number % 40), name(number // 40), name(number) * 3000))
    period = close_period(world)
    assert all(len(table.rows) <= 240 for table in period.tables)
    assert max(len(target.path) + len(target.pattern) for target in period.paths.rows) < 500
    assert sum(usage[1] for usage in period.clients.rows.values()) == 81 + 2 * 1000
    assert (of_client(period, heavy, "requests"), by_pattern(period, "requests")[b"/hot"]) == (81, 80)


def test_many_connections_are_read_in_slices() -> None:
    world = World(is_stepped=True, turn_ns=TURN_NS)
    for _ in range(1000):
        world.raw_client()
    world.replica.now_ms += PERIOD_MS
    world.replica.load.tick(0, 0.0)
    world.clock.step_ns = SLICE_NS
    turns, works_ns = world.replica.turns, []
    while turns.is_busy:
        before_ns = turns.work_ns
        world.replica.serve_queue()
        works_ns.append(turns.work_ns - before_ns)
    assert len(works_ns) > 5 and max(works_ns) < 2 * SLICE_NS
    assert world.replica.load.recent[-1].connections == 1000


def test_each_minute_is_kept_for_an_hour(world: World) -> None:
    client, load = world.client(), world.replica.load
    client.exists(b"/early")
    for _ in range(30 * 10):
        close_period(world)
    assert sum(period.duration_ms for period in load.recent) == accounting.RECENT_MS
    assert by_pattern(load.minutes[0].period, "requests") == {b"/early": 1}
    assert {minute.period.duration_ms for minute in load.minutes[1:-1]} == {MINUTE_MS}
    for _ in range(2 * MINUTES):
        close_period(world, MINUTE_MS // 2)
    assert len(load.minutes) == MINUTES + 1
    assert not any(by_pattern(minute.period, "requests") for minute in load.minutes)


def test_minutes_stay_in_order_when_the_clock_is_set_back(world: World) -> None:
    for _ in range(5):
        close_period(world, MINUTE_MS)
    world.replica.time_ms -= 3 * MINUTE_MS
    close_period(world)
    times_ms = [minute.period.time_ms for minute in world.replica.load.minutes]
    assert times_ms == sorted(set(times_ms)) and times_ms[-1] <= world.replica.time_ms
