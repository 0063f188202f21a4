"""What the client port adds to the accounting of load: bytes, and sockets that stay full."""

from tests.net.conftest import World
from tools.harness.raw_client import get_data


def test_a_connections_bytes_are_counted_in_both_directions(world: World) -> None:
    world.make(b"/big", b"x" * 200_000)
    caller = world.join()
    connection = world.replica.by_session[caller.session_id]
    for path in (b"/big", b"/missing"):
        before, request = connection.stats.transferred_bytes, get_data(1, path)
        caller.say(request)
        (reply,) = caller.frames()
        assert connection.stats.transferred_bytes - before == len(request) + 4 + len(reply)


def test_a_client_that_does_not_read_is_in_the_slow_log_while_it_lasts(world: World) -> None:
    world.make(b"/big", b"x" * 900_000)
    log = world.replica.load.slow
    log.enable(100, has_peers=False)
    caller = world.join(receive_buffer=4096)
    caller.say(b"".join(get_data(xid, b"/big") for xid in range(1, 40)))
    world.pass_time(4_000)
    assert {(each.client.session_id, each.operation, each.path, each.cause) for each in log.latest} == {
        (caller.session_id, "getData", b"/big", "socket")
    }
    assert 2 <= len(log.latest) <= 6 and log.latest[-1].duration_ms > 2_000 and log.latest[-1].size > 100_000
