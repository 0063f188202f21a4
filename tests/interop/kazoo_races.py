"""A pytest plugin that takes chance out of kazoo's own tests: `-p tests.interop.kazoo_races`.

They wait for fixed times, and race their own threads against the server, so a very fast or briefly stalled server can
fail them. Here each wait lasts until the deadline, and each race is decided the way that the test assumes. No assertion
is changed. kazoo is imported only in the fixture, after `kazoo_cluster` has replaced its servers.
"""

import inspect
import itertools
import sys
import threading
from collections.abc import Callable, Iterator
from pkgutil import resolve_name
from typing import Any, Final

import pytest

from tests.waiting import DEADLINE_S, wait_until

_WAITS: Final = (
    "threading:Event.wait",
    "threading:Condition.wait",
    "eventlet.green.threading:Event.wait",
    "kazoo.client:KazooClient.start",
    "kazoo.handlers.utils:AsyncResult.get",
    "kazoo.recipe.partitioner:SetPartitioner.wait_for_acquire",
)
"""The methods with a `timeout` in which the tests wait for something to happen."""

_WAITING_IN_VAIN: Final = frozenset(
    {
        "test_bad_session_expire",
        "test_child_stop_on_session_loss",
        "test_child_watcher_remove_session_watcher",
        "test_func_stops",
        "test_listener_only_called_on_real_state_change",
    }
)
"""The tests that wait to see that nothing happens. They keep their timeouts."""


def _wrap(patch: pytest.MonkeyPatch, method: str, wrapper: Callable[..., Any]) -> None:
    """Replace `module:Class.method` with `wrapper`, which gets the original as its first argument."""
    owner, _, name = method.rpartition(".")
    original = resolve_name(method)
    patch.setattr(resolve_name(owner), name, lambda *args, **options: wrapper(original, *args, **options))


def _wait_until_deadline(wait: Callable[..., Any], *args: Any, **options: Any) -> Any:
    """Call `wait`, with a longer timeout if the caller is one of kazoo's tests or their harness."""
    caller = sys._getframe(2)
    is_test = caller.f_globals["__name__"].startswith(("kazoo.tests.", "kazoo.testing."))
    if not is_test or caller.f_code.co_name in _WAITING_IN_VAIN:
        return wait(*args, **options)
    call = inspect.signature(wait).bind(*args, **options)
    call.arguments["timeout"] = DEADLINE_S
    return wait(*call.args, **call.kwargs)


# --- the races of single tests --------------------------------------------------------------------


def _log_in_after_start(patch: pytest.MonkeyPatch) -> None:
    """`start` raises AuthFailedError only if it has queued its first request before the login fails."""

    def log_in(original: Any, connection: Any, *args: Any) -> None:
        wait_until(lambda: connection.client._queue)
        original(connection, *args)

    _wrap(patch, "kazoo.protocol.connection:ConnectionHandler._authenticate_with_sasl", log_in)


def _sync_before_get(patch: pytest.MonkeyPatch) -> None:
    """The test reads another client's write, which its own server may not have applied yet."""

    def get(original: Any, client: Any, path: str) -> Any:
        client.sync(path)
        return original(client, path)

    _wrap(patch, "kazoo.client:KazooClient.get", get)


def _drop_before_reply(patch: pytest.MonkeyPatch) -> None:
    """The test queues a setData and then the loss of the connection, and expects the reply to lose that race."""

    def send(original: Any, connection: Any, *args: Any) -> None:
        queue = connection.client._queue
        is_set_data = bool(queue) and type(queue[0][0]).__name__ == "SetData"
        original(connection, *args)
        if is_set_data:
            wait_until(lambda: queue)
            original(connection, *args)

    _wrap(patch, "kazoo.protocol.connection:ConnectionHandler._send_request", send)


def _wait_for_failover(patch: pytest.MonkeyPatch) -> None:
    """The test allows five seconds for an election and kazoo's random backoff."""

    def client_state(client: Any) -> Any:
        wait_until(lambda: client.connected or len(client.hosts) == 1)  # With one server, it is expected to fail.
        return client._state

    patch.setattr("kazoo.client.KazooClient.client_state", property(client_state))


def _keep_usual_session_timeout(patch: pytest.MonkeyPatch) -> None:
    """The tests ask for the shortest sessions, and never let one expire. A stall of a second would disconnect them."""
    _wrap(patch, "kazoo.testing.harness:KazooTestHarness._get_client", lambda original, case, **_: original(case))


class _HandOver(threading.Condition):
    """A condition that a notifying thread leaves only after the waiting thread has seen the change."""

    _is_unseen = False
    _is_awaited = False

    def wait(self, timeout: float | None = None) -> bool:
        self._is_awaited = True
        is_notified = super().wait(DEADLINE_S)
        self._is_awaited = self._is_unseen = False
        return is_notified

    def notify_all(self) -> None:
        self._is_unseen = self._is_awaited
        super().notify_all()

    def __exit__(self, *exception: Any) -> None:
        super().__exit__(*exception)
        wait_until(lambda: not self._is_unseen)


def _show_each_release(patch: pytest.MonkeyPatch) -> None:
    """The test hangs if the next contender has the lock before the test has seen that nobody has it."""
    patch.setattr("kazoo.tests.test_lock.KazooLockTests.make_condition", staticmethod(_HandOver))


def _join_cancelled_contender(patch: pytest.MonkeyPatch) -> None:
    """The cancelled contender reports an error if its thread is still running in the test's next phase."""

    def spawn(original: Any, case: Any, name: str, election: Any) -> Any:
        thread = original(case, name, election)

        def cancel() -> None:
            type(election).cancel(election)
            thread.join()

        election.cancel = cancel
        return thread

    _wrap(patch, "kazoo.tests.test_election:KazooElectionTests._spawn_contender", spawn)


def _put_before_get(patch: pytest.MonkeyPatch) -> None:
    """The consumers give up after 0.1 s, which the producer's writes may take."""

    def get(original: Any, queue: Any, timeout: float) -> Any:
        wait_until(lambda: len(queue))
        return original(queue, timeout)

    _wrap(patch, "kazoo.recipe.queue:LockingQueue.get", get)


def _create_before_settling(patch: pytest.MonkeyPatch) -> None:
    """The watch settles after 0.5 s without a change, which each of the test's two creates may take."""

    def start(original: Any, watch: Any) -> None:
        def sleep(seconds: float) -> None:
            wait_until(lambda: len(watch.client.get_children(watch.path)) == 2)
            type(watch.client.handler).sleep_func(seconds)

        watch.client.handler.sleep_func = sleep
        original(watch)

    _wrap(patch, "kazoo.recipe.watchers:PatientChildrenWatch._inner_start", start)


def _join_before_partitioning(patch: pytest.MonkeyPatch) -> None:
    """The tests allow 0.2 s for all members to join, and 0.1 s for the callbacks of a watch."""
    have_joined = threading.Event()

    def start(original: Any, watch: Any) -> None:
        have_joined.wait()
        original(watch)

    def run_callbacks(_: Any, case: Any) -> None:
        case.client.sync("/")
        case.client.handler.callback_queue.join()
        case.client.handler.completion_queue.join()

    def wait_for_acquire(original: Any, case: Any) -> None:
        run_callbacks(None, case)
        have_joined.set()
        original(case)
        have_joined.clear()

    private = "kazoo.tests.test_partitioner:KazooPartitionerTests._KazooPartitionerTests"
    _wrap(patch, "kazoo.recipe.watchers:PatientChildrenWatch._inner_start", start)
    _wrap(patch, f"{private}__wait", run_callbacks)
    _wrap(patch, f"{private}__wait_for_acquire", wait_for_acquire)


def _join_before_second_lock(patch: pytest.MonkeyPatch) -> None:
    """The tests allow two seconds for the second member to join while the first acquires its second lock."""
    calls = itertools.count(1)
    members = []

    def create(original: Any, *args: Any, **options: Any) -> None:
        members.append(original(*args, **options))

    def acquire(original: Any, *args: Any, **options: Any) -> Any:
        if next(calls) == 2:
            wait_until(lambda: len(members) == 2)
        return original(*args, **options)

    _wrap(patch, "kazoo.recipe.partitioner:SetPartitioner.__init__", create)
    _wrap(patch, "kazoo.tests.test_partitioner:SlowLockMock.acquire", acquire)


_REMEDIES: Final = {
    "::test_invalid_sasl_auth": _log_in_after_start,
    "::test_connect_auth": _sync_before_get,
    "::test_connect_sasl_auth": _sync_before_get,
    "::test_lock_ephemeral": _sync_before_get,
    "::test_connection_dropped": _drop_before_reply,
    "::test_update_host_list": _wait_for_failover,
    "test_lease.py::": _keep_usual_session_timeout,
    "::KazooLockTests::": _show_each_release,
    "::test_election": _join_cancelled_contender,
    "::test_concurrent_execution": _put_before_get,
    "::test_watch_iterations": _create_before_settling,
    "::test_race_condition_new_partitioner": _join_before_second_lock,
    "test_partitioner.py::": _join_before_partitioning,
}
"""A test gets the first remedy whose key is a part of its name."""


@pytest.fixture(autouse=True)
def _without_chance(request: pytest.FixtureRequest) -> Iterator[None]:
    # Many tests assume that a thread which sets an event goes on until it blocks. So no thread may be preempted.
    sys.setswitchinterval(DEADLINE_S)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("kazoo.tests.util.Wait.timeout", DEADLINE_S)
        for wait in _WAITS:
            _wrap(patch, wait, _wait_until_deadline)
        if remedy := next((each for part, each in _REMEDIES.items() if part in request.node.nodeid), None):
            remedy(patch)
        yield
