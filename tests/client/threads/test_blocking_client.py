"""The client for threads, against a real server."""

import inspect
import queue
import re
import signal
import subprocess
import sys
import textwrap
import threading
from annotationlib import Format
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import anyio
import pytest

from tests.client.threads.wrapper_classes import WRAPPERS
from tests.waiting import DEADLINE_MS, DEADLINE_S, wait_until
from zkstore.client import (
    AddWatchMode,
    BlockingClient,
    BlockingHeld,
    BlockingWatch,
    EventType,
    SessionState,
    Watch,
    WatchEvent,
    connect,
    connect_blocking,
)
from zkstore.client.threads import callbacks, feeds
from zkstore.client.threads.loop import LoopJob, LoopThread
from zkstore.errors import (
    ConfigError,
    ConnectionLossError,
    LockLostError,
    LockTimeoutError,
    NoNodeError,
    SessionLostError,
    WatchOverflowError,
)
from zkstore.testing.ports import free_ports
from zkstore.testing.servers import Server

ORIGINALS = {
    name: each
    for module in list(sys.modules.values())
    if module.__name__.startswith("zkstore.client.")
    for name, each in vars(module).items()
    if isinstance(each, type) and each.__module__ == module.__name__
}
ONLY_IN_THE_LOOP = {"session_lease", "term", "in_background", "held_by"}
"""Members that only recipes use."""


@pytest.fixture(scope="module")
def real(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with Server(tmp_path_factory.mktemp("threads"), tick_ms=500, history_enabled=True) as server:
        yield server


@pytest.fixture
def servers(real: Server, request: pytest.FixtureRequest) -> str:
    """The server, with a chroot of this test's own."""
    with connect_blocking(real.address) as client:
        return real.address + client.create("/test-", sequential=True)


@pytest.fixture
def client(servers: str) -> Iterator[BlockingClient]:
    with connect_blocking(servers) as client:
        yield client


@contextmanager
def program(text: str, servers: str) -> Iterator[subprocess.Popen[str]]:
    """A process that runs `text` with an open `client`."""
    begin = (
        "import os, signal, sys, threading, time\nfrom zkstore.client import *\n"
        f"signal.signal(signal.SIGINT, signal.default_int_handler)\nclient = connect_blocking({servers!r}).open()\n"
    )
    command = [sys.executable, "-u", "-W", "error", "-W", "ignore:This process", "-c", begin + textwrap.dedent(text)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


# --- blocking wrappers ----------------------------------------------------------------------------


@pytest.mark.parametrize("wrapper", WRAPPERS)
def test_every_public_member_of_an_async_class_has_a_blocking_wrapper(wrapper: Any) -> None:
    original = ORIGINALS[wrapper.__name__.removeprefix("Blocking")]
    names = [name for name in dir(original) if not name.startswith("_")]
    assert [name for name in names if not hasattr(wrapper, name) and name not in ONLY_IN_THE_LOOP] == []
    assert [name for name in dir(wrapper) if inspect.iscoroutinefunction(getattr(wrapper, name))] == []
    assert hasattr(wrapper, "__enter__") == hasattr(original, "__aenter__")


def test_connect_blocking_takes_what_connect_takes() -> None:
    ours, theirs = (
        dict(inspect.signature(each, annotation_format=Format.STRING).parameters)
        for each in (connect_blocking, connect)
    )
    assert ours.pop("renew_session").default is True
    del theirs["renew_session"], theirs["ping_thread"]  # It always pings from a thread.
    assert ours == theirs


@pytest.mark.thorough
def test_mypy_sees_the_real_signatures(tmp_path: Path) -> None:
    text = """\
from typing import assert_type
from zkstore.client import BlockingWatch, SessionState, Stat, connect_blocking

with connect_blocking("zk") as client:
    assert_type(client.get("/a", watch=BlockingWatch(print)), tuple[bytes | None, Stat])
    assert_type(client.transaction().set("/a", b"").check("/b").commit(), list[str | Stat | None])
    assert_type(next(client.states()), SessionState)
    client.set("/a", "text")  # type: ignore[arg-type]
    client.lock("/a", timeout=1)  # type: ignore[call-arg]
    with client.lock("/a", timeout_ms=1) as held:
        assert_type(held.fence, int)
"""
    command = [sys.executable, "-m", "mypy", "--follow-imports=silent", f"--cache-dir={tmp_path}", "-c", text]
    root = Path(__file__).parents[3]
    done = subprocess.run([*command, "--config-file=", "--strict"], cwd=root, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


# --- calls ----------------------------------------------------------------------------------------


def test_operations_transactions_and_history_need_no_await(client: BlockingClient) -> None:
    assert client.create("/a", b"old") == "/a"
    then = client.get("/a")[1].mzxid
    writes = client.transaction().set("/a", b"new").create("/b")
    assert len(writes) == 2
    assert writes.commit()[1] == "/b"
    assert (client.get("/a")[0], client.children("/")) == (b"new", ["a", "b"])
    assert client.history.get_at("/a", then)[0] == b"old"
    assert [event.path for events, _ in client.history.events("/", then) for event in events] == ["/a", "/b"]
    with pytest.raises(NoNodeError, match="/c"):
        client.get("/c")


@pytest.fixture
def jobs(monkeypatch: pytest.MonkeyPatch) -> list[LoopJob[Any]]:
    """The jobs that threads hand to a client's thread. Each costs two thread switches."""
    started = []
    start = LoopThread.start

    def note_and_start(loop: LoopThread, job: LoopJob[Any]) -> None:
        started.append(job)
        start(loop, job)

    monkeypatch.setattr(LoopThread, "start", note_and_start)
    return started


@pytest.mark.parametrize("is_guarded", [False, True])
def test_a_transaction_switches_threads_only_to_commit(client: BlockingClient, jobs: Any, is_guarded: bool) -> None:
    with client.lock("/lock") as held:
        jobs.clear()
        with (held if is_guarded else client).transaction() as writes:
            writes.create("/a").set("/a", b"1").check("/a").delete("/a")
            assert (len(writes), jobs) == (4, [])
            assert writes.commit()[0] == "/a"
        assert len(jobs) == 1


def test_making_a_recipe_switches_no_threads(client: BlockingClient, jobs: Any) -> None:
    jobs.clear()
    for make in (client.lock, client.election, client.counter, client.barrier, client.mirror, client.register):
        make("/a")
    client.queue("/a").take()
    client.group("/a").join()
    client.setting("/a", int, default=1)
    assert client.history is not None
    assert jobs == []


def test_threads_that_share_a_transaction_lose_no_write(client: BlockingClient) -> None:
    with client.transaction() as writes, ThreadPoolExecutor(4) as pool:
        adding = [pool.submit(writes.create, f"/{number}") for number in range(500)]
        while not all(each.done() for each in adding):
            writes.commit()
    assert len(client.children("/")) == 500


def test_the_late_reply_to_a_commit_discards_no_equal_write_of_the_next_block(client: BlockingClient) -> None:
    writes = client.transaction()
    with writes:
        writes.create("/job-", sequential=True)
        late = partial(writes._inner._commit, writes._inner._begin_commit())  # as if a time limit had ended the wait
    with writes:
        writes.create("/job-", sequential=True)
        client._call(late)
    assert len(client.children("/")) == 2


def test_many_threads_each_get_their_own_results(client: BlockingClient) -> None:
    def write_and_read(number: int) -> bytes | None:
        return client.get(client.create(f"/{number}", b"%d" % number))[0]

    with ThreadPoolExecutor(20) as pool:
        assert list(pool.map(write_and_read, range(200))) == [b"%d" % number for number in range(200)]


def test_a_program_under_trio_may_use_it_too(servers: str) -> None:
    async def main() -> int:
        with connect_blocking(servers) as client, client.lock("/lock") as held:
            with client.setting("/limit", int, default=0) as limit:
                limit.set(1)
            return held.fence

    assert anyio.run(main, backend="trio") > 0


@pytest.mark.own_process
def test_a_client_works_only_between_open_and_close(servers: str) -> None:
    before = set(threading.enumerate())
    client = connect_blocking(servers)
    with pytest.raises(RuntimeError, match="not open"):
        client.get("/")
    assert client.open().state is SessionState.CONNECTED
    client.close()
    client.close()
    assert client.state is SessionState.CLOSED
    assert [thread for thread in set(threading.enumerate()) - before if thread.name == "zkstore client"] == []
    with pytest.raises(SessionLostError, match="closed"):
        client.get("/")
    with pytest.raises(SessionLostError, match="closed"), client.lock("/lock"):
        pass
    with pytest.raises(RuntimeError, match="opened before"):
        client.open()


def test_opening_without_a_server_fails_and_names_the_address() -> None:
    address = f"127.0.0.1:{free_ports(1)[0]}"
    with pytest.raises(ConnectionLossError, match=address):
        connect_blocking(address, connect_timeout_ms=20).open()


def test_a_time_limit_ends_the_wait_for_a_connection_and_closing_ends_every_wait(tmp_path: Path) -> None:
    with Server(tmp_path) as server, ThreadPoolExecutor() as pool, connect_blocking(server.address) as client:
        server.stop()
        wait_until(lambda: client.state is SessionState.SUSPENDED)
        waiting = pool.submit(client.get, "/")
        with pytest.raises(TimeoutError), client.time_limit(20):
            client.get("/")
        with pytest.raises(ConfigError, match="timeout_ms=-1"), client.time_limit(-1):
            pass
        client.close()
        assert isinstance(waiting.exception(DEADLINE_S), SessionLostError)


# --- watches, states and callbacks ----------------------------------------------------------------


def test_a_watch_gives_its_events_in_order_and_ends_with_the_session(client: BlockingClient) -> None:
    watch = client.add_watch("/", AddWatchMode.PERSISTENT_RECURSIVE)
    with pytest.raises(TimeoutError):
        watch.receive(timeout_ms=0)
    client.delete(client.create("/a"))
    assert [watch.receive(DEADLINE_MS).type, next(watch).type] == [EventType.NODE_CREATED, EventType.NODE_DELETED]
    client.close()
    for _ in range(2):
        with pytest.raises(SessionLostError):
            watch.receive(DEADLINE_MS)


def test_a_watch_that_is_not_read_overflows(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(feeds, "WATCH_EVENTS_MAX", 1)
    watch = BlockingWatch()
    for path in ("/a", "/b"):
        watch.put(WatchEvent(EventType.NODE_CREATED, path, 1))
    assert watch.receive().path == "/a"
    with pytest.raises(WatchOverflowError, match="/b"):
        watch.receive()


@pytest.mark.parametrize("wrong", [print, Watch])
def test_a_function_or_an_async_watch_is_refused_with_advice(client: BlockingClient, wrong: Any) -> None:
    with pytest.raises(TypeError, match=r"BlockingWatch\(callback\)"):
        client.get("/", watch=Watch() if wrong is Watch else wrong)


def test_callbacks_take_turns_and_one_that_holds_up_the_others_is_logged(
    client: BlockingClient, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(callbacks, "STUCK_S", 0.01)
    may_go_on, seen = threading.Event(), queue.SimpleQueue[Any]()

    def slow(event: WatchEvent) -> None:
        may_go_on.wait(DEADLINE_S)
        if event.path == "/a":
            raise BaseException("the user's mistake")
        seen.put(client.get(event.path)[0])

    client.add_watch("/", AddWatchMode.PERSISTENT_RECURSIVE, watch=BlockingWatch(slow))
    client.create("/a")
    client.create("/b", b"data")
    client.setting("/b", str, default="").open().changes().on_each(seen.put)
    wait_until(lambda: re.search(r"slow .* has kept others waiting", caplog.text))
    client.states().on_each(seen.put)
    assert seen.get(timeout=DEADLINE_S) is SessionState.CONNECTED
    held = client.lock("/b").acquire()
    held.on_lost(lambda: seen.put("lost"))
    client.delete(held.znode)
    assert seen.get(timeout=DEADLINE_S) == "lost"
    may_go_on.set()
    assert [seen.get(timeout=DEADLINE_S) for _ in range(2)] == ["data", b"data"]
    assert "the user's mistake" in caplog.text


def test_many_watches_that_fire_together_share_one_thread_and_keep_their_order(client: BlockingClient) -> None:
    paths, seen, may_go_on = [f"/{number}" for number in range(200)], list[tuple[str, int]](), threading.Event()

    def note(event: WatchEvent) -> None:
        may_go_on.wait(DEADLINE_S)
        seen.append((event.path, threading.get_ident()))

    with client.transaction() as writes:
        for path in paths:
            client.retry(client.exists, path, watch=BlockingWatch(note))
            writes.create(path)
    may_go_on.set()
    wait_until(lambda: len(seen) == len(paths))
    assert seen == [(path, seen[0][1]) for path in paths]


def test_a_lost_session_is_renewed_and_states_report_it(client: BlockingClient, real: Server) -> None:
    first, states, seen = client.session_id, client.states(), queue.SimpleQueue[SessionState]()
    assert states.receive(timeout_ms=0) is SessionState.CONNECTED
    with pytest.raises(TimeoutError):
        states.receive(timeout_ms=1)
    states.on_each(seen.put)
    real.expire(first)
    assert list(iter(lambda: seen.get(timeout=DEADLINE_S), SessionState.CONNECTED))[-1] is SessionState.EXPIRED
    assert client.children("/") == []
    assert client.session_id != first


def test_closing_an_iterator_ends_the_thread_that_waits_in_it(client: BlockingClient) -> None:
    with ThreadPoolExecutor() as pool:
        with client.states() as states:
            next(states)
            rest = pool.submit(list, states)
        assert rest.result(DEADLINE_S) == []


# --- recipes --------------------------------------------------------------------------------------


def test_threads_hold_a_lock_one_at_a_time_with_growing_fences(client: BlockingClient) -> None:
    client.create("/count", b"0")
    lock, fences = client.lock("/lock"), []

    def add_one(_: int) -> None:
        with lock as held:
            fences.append(held.fence)
            held.transaction().set("/count", b"%d" % (int(client.get("/count")[0] or b"") + 1))

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(add_one, range(12)))
    assert client.get("/count")[0] == b"12"
    assert fences == sorted(set(fences))


def test_a_body_that_fails_commits_nothing_and_releases_the_lock(client: BlockingClient) -> None:
    with pytest.raises(ZeroDivisionError), client.lock("/lock") as held:
        held.transaction().create("/written")
        raise ZeroDivisionError
    assert (client.exists("/written"), client.lock("/lock").contenders()) == (None, [])
    assert held.wait_lost() and not held.is_lost


def test_a_waiter_that_gives_up_leaves_the_wait_queue(client: BlockingClient, servers: str) -> None:
    with client.lock("/lock"), connect_blocking(servers) as other:
        with pytest.raises(RuntimeError, match="not reentrant"), client.lock("/lock"):
            pass
        with pytest.raises(LockTimeoutError), other.lock("/lock", timeout_ms=0):
            pass
        with pytest.raises(TimeoutError), other.time_limit(30), other.lock("/lock"):
            pass
        wait_until(lambda: len(other.children("/lock")) == 1)


def test_a_thread_learns_in_every_way_that_its_lock_is_lost(client: BlockingClient, real: Server) -> None:
    told = threading.Event()
    with pytest.raises(LockLostError), client.lock("/lock") as held:
        held.on_lost(told.set)
        assert (held.is_lost, held.wait_lost(timeout_ms=0)) == (False, False)
        real.expire(client.session_id)
        assert held.wait_lost(DEADLINE_MS) and told.wait(DEADLINE_S) and held.is_lost
        with pytest.raises(LockLostError):
            held.check()
        with pytest.raises(LockLostError):
            held.transaction().create("/late").commit()
    assert client.exists("/late") is None


def test_readers_share_and_a_semaphore_counts(client: BlockingClient) -> None:
    with client.read_lock("/rw"), client.read_lock("/rw"):  # noqa: SIM117
        with pytest.raises(LockTimeoutError), client.write_lock("/rw", timeout_ms=0):
            pass
    with client.semaphore("/two", 2), client.semaphore("/two", 2):  # noqa: SIM117
        with pytest.raises(LockTimeoutError), client.semaphore("/two", 2, timeout_ms=0):
            pass


def test_a_leader_runs_for_election_again_after_a_loss(client: BlockingClient, real: Server) -> None:
    fences = []

    def lead(held: BlockingHeld) -> str:
        fences.append(held.fence)
        if len(fences) == 1:
            real.expire(client.session_id)
            held.wait_lost(DEADLINE_MS)
        return "done"

    assert client.election("/leader").run(lead) == "done"
    assert len(fences) == 2 and fences[0] < fences[1]


def test_a_mirror_is_a_mapping_whose_changes_are_taken_or_called_back(client: BlockingClient) -> None:
    client.create("/tree", b"root")
    seen = queue.SimpleQueue[Any]()
    with client.mirror("/tree") as mirror:
        changes = mirror.changes()
        mirror.changes().on_each(lambda change: seen.put(change.path))
        assert next(changes).path == "/tree"
        with pytest.raises(TimeoutError):
            changes.receive(timeout_ms=1)
        client.create("/tree/leaf", b"leaf")
        mirror.sync()
        assert {path: znode.data for path, znode in mirror.items()} == {"/tree": b"root", "/tree/leaf": b"leaf"}
        assert (len(mirror), "/tree" in mirror, mirror.get("/other"), mirror.is_behind) == (2, True, None, False)
        assert [seen.get(timeout=DEADLINE_S) for _ in mirror] == ["/tree", "/tree/leaf"]
    assert [change.path for change in changes] == ["/tree/leaf"]
    with client.mirror("/tree") as mirror:
        client.close()
    assert (mirror["/tree"].data, mirror.is_behind) == (b"root", True)


# --- processes ------------------------------------------------------------------------------------


def test_ctrl_c_while_waiting_for_a_lock_leaves_no_znode(client: BlockingClient, servers: str) -> None:
    text = """
        try:
            with client.lock("/lock"):
                pass
        except KeyboardInterrupt:
            print(len(client.children("/lock")))
    """
    with client.lock("/lock"), program(text, servers) as process:
        wait_until(lambda: len(client.children("/lock")) == 2)
        process.send_signal(signal.SIGINT)
        assert process.communicate(timeout=DEADLINE_S)[0] == "1\n"


@pytest.mark.thorough
def test_a_program_exits_in_the_middle_of_everything_and_its_session_ends(client: BlockingClient, servers: str) -> None:
    text = """
        import socket
        client.lock("/lock").__enter__()
        threading.Thread(target=client.lock("/lock").__enter__, daemon=True).start()
        threading.excepthook = lambda _: None
        client.states().on_each(lambda _: time.sleep(1000))
        def look_up(*_, flags=0, **__):
            if flags & socket.AI_NUMERICHOST:
                raise socket.gaierror
            time.sleep(1000)
        socket.getaddrinfo = look_up
        try:
            connect_blocking("localhost:1", connect_timeout_ms=50).open()
        except Exception as error:
            print(type(error).__name__, len(client.children("/lock")))
    """
    with program(text, servers) as process:
        assert process.communicate(timeout=DEADLINE_S)[0] == "ConnectionLossError 2\n"
    assert client.lock("/lock").contenders() == []


def test_after_ctrl_c_a_member_keeps_its_partition_until_its_call_has_ended(servers: str) -> None:
    text = """
        def work(partition, held):
            signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
            held.wait_lost()
            print("still held:", all(client.exists(held.znode) for _ in range(10)))
            raise OSError("cannot flush")

        try:
            client.partitioner("/shards", 1).run(work)
        except KeyboardInterrupt:
            client.close()
    """
    with program(text, servers) as process:
        output, _ = process.communicate(timeout=DEADLINE_S)
    assert output.startswith("still held: True\nthe call for the partition 0 of /shards failed as it stopped\n")
    assert output.endswith("OSError: cannot flush\n")


def test_a_member_has_left_a_double_barrier_when_its_time_limit_is_raised(client: BlockingClient) -> None:
    barrier = client.double_barrier("/step", 2)
    for _ in range(10):
        with pytest.raises(TimeoutError), client.time_limit(1):
            barrier.enter()
