"""The token bucket that throttles new connections."""

from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from tests.replica.world import World
from zkstore.replica.connection_throttle import TokenBucket
from zkstore.replica.settings import ReplicaSettings


def make_bucket(tokens: int, fill_ms: int, fill_count: int, **more: Any) -> TokenBucket:
    settings = ReplicaSettings(throttle_tokens=tokens, throttle_fill_ms=fill_ms, throttle_fill_count=fill_count, **more)
    return TokenBucket(settings)


def test_an_empty_bucket_fills_at_its_pace() -> None:
    bucket = make_bucket(2, 100, 1)
    assert [bucket.take(now_ms) for now_ms in (0, 0, 0, 99, 100, 150, 200)] == [
        True,
        True,
        False,
        False,
        True,
        False,
        True,
    ]


def test_a_bucket_never_holds_more_than_its_tokens() -> None:
    bucket = make_bucket(2, 1, 5)
    bucket.take(0)
    assert [bucket.take(1_000_000) for _ in range(3)] == [True, True, False]


def test_no_tokens_are_no_limit() -> None:
    bucket = make_bucket(0, 1, 1)
    assert all(bucket.take(0) for _ in range(100))


@given(tokens=st.integers(1, 5), fill_ms=st.integers(1, 50), steps=st.lists(st.integers(0, 60), max_size=60))
def test_grants_never_exceed_the_initial_tokens_plus_refills(tokens: int, fill_ms: int, steps: list[int]) -> None:
    bucket = make_bucket(tokens, fill_ms, 1)
    now_ms = taken = 0
    for step in steps:
        now_ms += step
        taken += bucket.take(now_ms)
    assert taken <= tokens + now_ms // fill_ms


def test_a_client_without_a_token_is_disconnected_and_may_come_again() -> None:
    world = World(throttle_tokens=1, throttle_fill_ms=1000)
    world.client()
    late = world.raw_client()
    late.send_connect()
    assert late.is_ended
    assert "connection_throttle_tokens" in (late.connection.end_reason or "")
    assert late.connection.has_hit_limit
    world.replica.now_ms += 1000
    assert world.client().create(b"/n").code == 0


def test_where_sessions_have_weights_a_new_one_takes_more_than_one_that_comes_back() -> None:
    bucket = make_bucket(2, 100, 1, throttle_weighs=True, throttle_new_weight=3, throttle_renewed_weight=2)
    assert [bucket.take(0, is_renewed=True) for _ in range(4)] == [True, True, True, False]
    assert [bucket.take(100, is_renewed=False), bucket.take(100, is_renewed=True)] == [True, False]


def test_the_drop_probability_rises_while_the_bucket_is_empty_and_falls_while_it_is_full() -> None:
    blue = {"throttle_freeze_ms": 10, "throttle_drop_increase": 0.2, "throttle_drop_decrease": 0.1}
    bucket = make_bucket(1, 1000, 1, chance=lambda: 0.25, **blue)
    assert bucket.take(0)
    assert not bucket.take(100)  # 0.2 now, and no token
    assert not bucket.take(105)  # frozen
    assert not bucket.take(120)  # 0.4: by chance
    assert not bucket.take(1100), "a token is there, but 0.3 is above 0.25"
    assert bucket.take(1120), "0.2 is not"


def test_nothing_is_dropped_at_random_unless_the_bucket_was_empty() -> None:
    bucket = make_bucket(5, 10, 5, chance=lambda: 0.0, throttle_freeze_ms=0)
    assert all(bucket.take(now_ms) for now_ms in range(0, 1000, 10))


def test_a_resumed_session_costs_the_renewal_weight() -> None:
    world = World(throttle_tokens=1, throttle_fill_ms=1_000_000, throttle_weighs=True, throttle_renewed_weight=1)
    client = world.client()
    world.replica.throttle.take(world.replica.now_ms + 1_000_000)  # full, and empty again
    world.replica.now_ms += 2_000_000 - 1
    client.disconnect()
    late = world.raw_client()
    late.send_connect()
    assert late.is_ended
    world.replica.now_ms += 1
    for _ in range(3):
        client.reconnect()
    fourth = world.raw_client()
    fourth.send_connect(session_id=client.session_id, password=client.password)
    assert fourth.is_ended
