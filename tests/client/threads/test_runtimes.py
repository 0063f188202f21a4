"""The blocking client after a fork, under gevent and eventlet, in thread pools, and without a server."""

import asyncio
import contextvars
import gc
import logging
import pydoc
import re
import subprocess
import sys
import textwrap
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from tests.client.threads.wrapper_classes import WRAPPERS
from tests.waiting import DEADLINE_MS, DEADLINE_S, wait_until
from zkstore.client import BlockingClient, BlockingHeld, BlockingIterator, BlockingWatch, SessionState, connect_blocking
from zkstore.client.threads.loop import LoopThread
from zkstore.errors import ConnectionLossError, SessionLostError
from zkstore.testing.servers import Server


@pytest.fixture(scope="module")
def real(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with Server(tmp_path_factory.mktemp("runtimes"), tick_ms=30_000) as server:  # No session expires in a test.
        yield server


@pytest.fixture
def servers(real: Server) -> str:
    """The server, with a chroot of this test's own."""
    with connect_blocking(real.address) as client:
        return real.address + client.create("/test-", sequential=True)


@pytest.fixture
def client(servers: str) -> Iterator[BlockingClient]:
    with connect_blocking(servers, timeout_ms=DEADLINE_MS) as client:
        yield client


@pytest.fixture
def run(servers: str, tmp_path: Path) -> Any:
    def run(*parts: str) -> None:
        """Run a program that can call `connect()`. It must print "done" and nothing else."""
        file = tmp_path / "program.py"
        begin = f"""
            import os, sys, threading, time
            SERVERS = {servers!r}
            def connect(servers=SERVERS, **options):
                from zkstore.client import connect_blocking
                return connect_blocking(servers, timeout_ms={DEADLINE_MS * 4}, **options).open()
            def raises(kind, function):
                try:
                    function()
                except kind as error:
                    return str(error)
        """
        file.write_text("\n".join(map(textwrap.dedent, (begin, *parts))))
        command = [sys.executable, "-u", "-W", "ignore", str(file)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
        assert (done.stdout + done.stderr, done.returncode) == ("done\n", 0), done.stderr

    return run


# --- forks ----------------------------------------------------------------------------------------

FORKS = {
    "by Python": "fork = os.fork",
    # The pause lets the client's thread come to rest: no fork in C survives a thread that waits for the interpreter.
    "without hooks": """
        import ctypes
        def fork():
            while any(frame.f_code.co_name != "select" for ident, frame in sys._current_frames().items()
                      if ident != threading.get_ident()):
                time.sleep(0.01)
            return ctypes.PyDLL(None).fork()
    """,
}


@pytest.mark.thorough
@pytest.mark.parametrize("fork", FORKS)
def test_what_was_made_before_a_fork_works_in_the_child_on_a_session_of_its_own(run: Any, fork: str) -> None:
    text = """
        from zkstore.client import CREATOR_ACL
        client = connect()
        client.add_auth("digest", b"me:secret")
        client.create("/limit", b"1", acl=CREATOR_ACL)
        limit, tree = client.setting("/limit", int, default=0).open(), client.mirror("/").open()
        group, lock, jobs = client.group("/group").open(), client.lock("/lock"), client.queue("/jobs")
        member, parents = group.join(name="parent").open(), client.session_id
        if fork() == 0:
            client.set("/limit", b"2")
            assert limit.value == 2 and not limit.is_behind and tree["/limit"].data == b"2"
            assert client.open().session_id != parents and list(group) == ["parent"] and not member.is_registered
            with lock:
                jobs.put(b"job")
            assert limit.update(lambda old: old + 1) == 3 == next(limit.changes())
            client.create("/child", ephemeral=True)
            member.close()
            sys.exit()
        assert os.wait()[1] == 0
        limit.sync()
        assert (limit.value, jobs.size(), client.ephemerals("/")) == (3, 1, ["/group/parent"])
        while client.exists("/child"):
            time.sleep(0.01)
        assert (client.session_id, client.connections) == (parents, 1)
        print("done")
    """
    run(FORKS[fork], text)


@pytest.mark.thorough
def test_a_forked_child_neither_holds_nor_releases_the_parents_lock(run: Any) -> None:
    run("""
        from zkstore.client import LockLostError, LockTimeoutError, SessionState
        client = connect()
        lock, watch, states = client.lock("/lock", timeout_ms=0), client.add_watch("/"), client.states()
        writes = client.transaction().create("/written")
        import logging.handlers
        logging.getLogger().addHandler(logged := logging.handlers.BufferingHandler(100))
        client.states().on_each(str)
        try:
            with lock as held:
                if os.fork() == 0:
                    assert held.is_lost and held.wait_lost() and held.time_left_s == 0 and held.fence > 0
                    assert raises(LockLostError, held.check) and raises(LockLostError, held.transaction)
                    assert raises(LockTimeoutError, lock.__enter__)
                    assert "stays with the parent" in logged.buffer[0].getMessage()
                    for use in (watch.receive, states.receive, writes.commit):
                        assert "belongs to the parent" in raises(RuntimeError, use)
                else:
                    assert os.wait()[1] == 0
                    if os.fork() == 0:
                        client.close()
                        os._exit(client.state is not SessionState.CLOSED)
                    assert os.wait()[1] == 0
                    assert (held.is_lost, len(client.children("/lock")), client.connections) == (False, 1, 1)
        except LockLostError:
            print("done")
    """)


@pytest.mark.thorough
def test_a_child_without_a_server_has_the_parents_last_values_and_knows_that_they_are_old(run: Any) -> None:
    run("""
        from zkstore.client import dial_tcp
        parent, is_down = os.getpid(), True
        async def dial(address):
            if is_down and os.getpid() != parent:
                raise ConnectionRefusedError
            return await dial_tcp(address)
        import logging; logging.disable()
        client = connect(dial=dial, wait=False)
        client.create("/limit", b"1")
        limit, tree = client.setting("/limit", int, default=0).open(), client.mirror("/").open()
        client.set("/limit", b"2"), limit.sync(), tree.sync()
        if os.fork() == 0:
            assert (limit.value, limit.is_behind, tree["/limit"].data, tree.is_behind) == (2, True, b"2", True)
            is_down = False
            limit.set(3)
            assert (limit.value, limit.is_behind) == (3, False)
            print("done")
        else:
            os.wait()
    """)


@pytest.mark.thorough
@pytest.mark.parametrize("method", ["fork", "forkserver", "spawn"])
def test_the_session_of_a_worker_of_multiprocessing_ends_with_its_last_thread(run: Any, method: str) -> None:
    run(f"""
        import multiprocessing
        client = connect()
        def last():
            threading.main_thread().join()
            client.create("/last")
        def work():
            client.create("/worker", ephemeral=True)
            threading.Thread(target=last).start()
        if __name__ == "__main__":
            worker = multiprocessing.get_context({method!r}).Process(target=work)
            worker.start(), worker.join()
            while client.children("/") != ["last"]:
                time.sleep(0.01)
            print("done")
    """)


# --- greenlets ------------------------------------------------------------------------------------

PATCHES = {
    "gevent": "import gevent.monkey; gevent.monkey.patch_all(); from gevent import spawn, sleep",
    "eventlet": "import eventlet; eventlet.monkey_patch(); from eventlet import spawn, sleep",
}
AMONG_GREENLETS = """
    import asyncio, logging, queue
    from contextlib import closing
    from zkstore.client import BlockingWatch
    lock, inside, seen = client.lock("/lock"), [], queue.Queue()
    def take_a_turn():
        with lock:
            inside.append(1)
            sleep(0.001)
            client.exists("/")
            seen.put(inside.pop() and not inside)
    for _ in range(10):
        spawn(take_a_turn)
    assert [seen.get() for _ in range(10)] == [True] * 10
    assert asyncio._get_running_loop() is None and asyncio.run(asyncio.sleep(0, "runs")) == "runs"

    watch = BlockingWatch()
    client.exists("/a", watch=watch)
    client.exists("/a", watch=BlockingWatch(lambda event: seen.put(client.get(event.path)[0])))
    spawn(client.create, "/a", b"1")
    assert watch.receive().path == "/a" and seen.get() == b"1"

    class Handler(logging.Handler):
        def emit(self, record):
            seen.put(threading.get_native_id())
    logging.getLogger().addHandler(Handler())
    with closing(connect(SERVERS.replace("127.0.0.1", "localhost"))) as second:
        limit = second.setting("/a", int, default=0).open()
        limit.changes().on_each(seen.put)
        assert seen.get() == 1
        client.set("/a", b"no number")
        assert seen.get() == threading.get_native_id()
        # gevent's own hook for forks trips over any thread that is older than the patch.
        sys.unraisablehook = lambda it: "gevent" in f"{it.err_msg} {it.object}" or sys.__unraisablehook__(it)
        if os.fork() == 0:
            os._exit(limit.set(5) or limit.value)
        assert os.waitstatus_to_exitcode(os.wait()[1]) == 5 == seen.get()
    client.close()
    print("done")
"""


@pytest.mark.thorough
@pytest.mark.localhost
@pytest.mark.parametrize("before", ["", "import zkstore.client.threads.client", "client = connect()"])
@pytest.mark.parametrize("library", PATCHES)
def test_greenlets_use_it_whenever_the_program_was_patched(run: Any, library: str, before: str) -> None:
    run(before, PATCHES[library], "" if "connect" in before else "client = connect()", AMONG_GREENLETS)


@pytest.mark.thorough
@pytest.mark.parametrize("library", PATCHES)
def test_the_client_keeps_pinging_while_a_greenlet_blocks_its_hub(run: Any, library: str) -> None:
    text = """
        from zkstore.client.threads.loop import LoopJob
        client = connect()
        limit = client.setting("/limit", int, default=0).open()
        client._loop.start(LoopJob(lambda: client._object.create("/limit", b"1")))
        while limit.value == 0:
            pass
        print("done")
    """
    run(PATCHES[library], text)


@pytest.mark.thorough
@pytest.mark.parametrize("library", PATCHES)
def test_a_signal_that_meets_a_callbacks_greenlet_reaches_the_program(run: Any, library: str) -> None:
    text = """
        import queue, signal
        from zkstore.client import AddWatchMode, BlockingWatch
        signal.signal(signal.SIGINT, signal.default_int_handler)
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
        client, seen, sys.stderr = connect(), queue.Queue(), open(os.devnull, "w")  # gevent prints the interrupt.
        def callback(event):
            if event.path != "/last":
                signal.raise_signal(signal.Signals[event.path[1:]])
            seen.put(event.path)
        client.add_watch("/", AddWatchMode.PERSISTENT_RECURSIVE, watch=BlockingWatch(callback))
        for name, kind in (("/SIGINT", KeyboardInterrupt), ("/SIGTERM", SystemExit)):
            assert raises(kind, lambda: (client.create(name), seen.get())) is not None
        client.create("/last")
        assert seen.get() == "/last"
        print("done")
    """
    run(PATCHES[library], text)


@pytest.mark.thorough
def test_a_partitions_call_that_exits_has_not_succeeded(run: Any) -> None:
    run("""
        client = connect()
        def work(partition, held):
            held.transaction().create("/half")
            sys.exit()
        assert "ended with SystemExit" in raises(RuntimeError, lambda: client.partitioner("/shards", 1).run(work))
        assert not client.exists("/half")
        print("done")
    """)


@pytest.mark.thorough
def test_greenlets_of_a_program_that_is_not_patched_wait_for_each_other(run: Any) -> None:
    run("""
        import gevent
        client = connect()
        def take_a_turn():
            with client.lock("/lock"):
                gevent.sleep(0.001)
        gevent.joinall([gevent.spawn(take_a_turn) for _ in range(5)], raise_error=True)
        print("done")
    """)


# --- pools ----------------------------------------------------------------------------------------


def dependency(lock: Any) -> Iterator[BlockingHeld]:
    with lock as held:
        yield held


def step(pool: ThreadPoolExecutor, generator: Iterator[BlockingHeld]) -> Any:
    """As FastAPI runs a dependency: each step in any thread of a pool, with a copy of the request's context."""
    return pool.submit(contextvars.copy_context().run, next, generator, None)


def test_a_pools_thread_may_wait_for_a_lock_that_it_took_for_another_request(client: BlockingClient) -> None:
    lock = client.lock("/lock")
    with lock:  # as at import; the requests' contexts are copies of this one
        pass
    first, second = dependency(lock), dependency(lock)
    with ThreadPoolExecutor(1) as pool:
        fence = step(pool, first).result(DEADLINE_S).fence
        waiting = step(pool, second)
        wait_until(lambda: waiting.done() or len(lock.contenders()) == 2)
        next(first, None)
        assert waiting.result(DEADLINE_S).fence > fence
        next(second, None)
    assert lock.contenders() == []


def test_a_block_that_ends_in_another_thread_releases_its_own_lease(client: BlockingClient) -> None:
    semaphore = client.semaphore("/two", 2)
    first, second = dependency(semaphore), dependency(semaphore)
    with ThreadPoolExecutor(1) as pool:
        ended, kept = step(pool, first).result(DEADLINE_S), next(second)
    next(first, None)
    assert (ended.time_left_s, kept.time_left_s > 0) == (0, True)
    next(second, None)


def test_pool_and_event_loop_threads_get_an_error_when_they_would_wait_for_themselves(client: BlockingClient) -> None:
    def twice() -> None:
        with client.lock("/lock"), client.lock("/lock"):
            pass

    async def as_two_cells_of_a_notebook() -> None:
        first = dependency(client.lock("/lock"))
        contextvars.Context().run(next, first)
        try:
            contextvars.Context().run(client.lock("/lock").__enter__)
        finally:
            next(first, None)

    with ThreadPoolExecutor(1) as pool:
        for work in (twice, lambda: asyncio.run(as_two_cells_of_a_notebook())):
            assert "not reentrant" in str(pool.submit(work).exception(DEADLINE_S))


# --- without a server, and without a thread -------------------------------------------------------


@pytest.mark.thorough
def test_a_program_starts_without_a_server_and_catches_up(tmp_path: Path) -> None:
    with Server(tmp_path) as server:
        with connect_blocking(server.address) as client:
            client.create("/limit", b"7")
        server.stop()
        with connect_blocking(server.address, wait=False, connect_timeout_ms=20) as client:
            limit, group = client.setting("/limit", int, default=1).open(), client.group("/group").open()
            member, values = group.join(name="me").open(), limit.changes()
            assert (limit.value, limit.is_behind, dict(group), member.is_registered) == (1, True, {}, False)
            with pytest.raises(ConnectionLossError, match=server.address):
                limit.set(2)
            server.start()
            assert values.receive(DEADLINE_MS) == 7 == limit.value
            wait_until(lambda: list(group) == ["me"])


def test_waiters_fail_when_the_clients_thread_dies(client: BlockingClient, servers: str) -> None:
    with connect_blocking(servers) as other, ThreadPoolExecutor() as pool, client.lock("/lock"):
        watch = other.add_watch("/nothing")
        waiters = [pool.submit(other.lock("/lock").__enter__), pool.submit(watch.receive)]
        wait_until(lambda: len(client.children("/lock")) == 2)
        other._loop.soon(sys.exit)
        assert [type(each.exception(DEADLINE_S)) for each in waiters] == [SessionLostError] * 2
        with pytest.raises(SessionLostError, match="thread has died from SystemExit"):
            wait_until(lambda: other._loop._gone.is_set) and other.get("/")


def test_a_time_limit_holds_while_the_clients_thread_is_stuck(client: BlockingClient) -> None:
    may_go_on = threading.Event()
    client._loop.soon(may_go_on.wait)
    try:
        for call in (lambda: client.get("/"), client.states, client.transaction().check("/").commit):
            with pytest.raises(TimeoutError), client.time_limit(1):
                call()
    finally:
        may_go_on.set()


def test_a_dropped_client_closes_once_nothing_needs_it(client: BlockingClient, servers: str) -> None:
    dropped = connect_blocking(servers, timeout_ms=DEADLINE_MS * 4).open()
    dropped.create("/mine", ephemeral=True)
    thread, limit = dropped._loop._thread, dropped.setting("/limit", int, default=1).open()
    del dropped
    gc.collect()
    limit.set(2)
    del limit
    wait_until(lambda: gc.collect() is None or not thread.is_alive())
    wait_until(lambda: client.exists("/mine") is None)


def test_a_dropped_client_stays_for_its_registration(client: BlockingClient, servers: str) -> None:
    dropped = connect_blocking(servers).open()
    loop = dropped._loop
    dropped.register("/me").open()
    del dropped
    gc.collect()
    loop.run_sync(bool)
    assert not loop.is_closing and client.exists("/me")
    loop.close()


def test_a_callback_that_ends_with_its_session_is_logged(
    client: BlockingClient, real: Server, caplog: pytest.LogCaptureFixture
) -> None:
    client.add_watch("/", watch=BlockingWatch(print))
    with caplog.at_level(logging.WARNING):
        real.expire(client.session_id)
        wait_until(lambda: "print> gets no more events" in caplog.text)


# --- reads from memory ----------------------------------------------------------------------------


def test_reads_from_memory_do_not_use_the_clients_thread(
    client: BlockingClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    client.create("/limit", b"5")
    with (
        client.lock("/lock") as held,
        client.announce("/api", "10.0.0.7", 80),
        client.setting("/limit", int, default=1) as limit,
        client.mirror("/limit") as tree,
        client.discover("/api") as api,
    ):
        assert len(api) == 1
        with monkeypatch.context() as patch:
            patch.setattr(LoopThread, "start", lambda *_: pytest.fail("it used the client's thread"))
            assert (limit.value, limit.error, client.state) == (5, None, SessionState.CONNECTED)
            assert (tree["/limit"].data, "/other" in tree, list(tree), len(tree.items())) == (
                b"5",
                False,
                ["/limit"],
                1,
            )
            assert held.fence > 0 and held.time_left_s > 0 and not held.is_lost and held.check() is None
            assert [each.port for each in api.instances] == [api[name].port for name in api] == [80]


def test_a_thread_never_sees_half_a_txn_in_a_mirror(client: BlockingClient, monkeypatch: pytest.MonkeyPatch) -> None:
    client.create("/tree")
    client.create("/tree/leaf", b"old")
    with client.mirror("/tree") as tree:
        copy, is_halfway, is_asked = tree._object._copy, threading.Event(), threading.Event()
        count_child, start = copy._count_child, LoopThread.start

        def stop_halfway(*arguments: Any) -> None:
            is_halfway.set()
            is_asked.wait(DEADLINE_S)
            count_child(*arguments)

        monkeypatch.setattr(copy, "_count_child", stop_halfway)
        writes = client._object.transaction().delete("/tree/leaf").create("/tree/leaf", b"new")
        client._loop.run_sync(lambda: client._object.in_background(writes.commit))
        assert is_halfway.wait(DEADLINE_S)
        monkeypatch.setattr(LoopThread, "start", lambda *arguments: (start(*arguments), is_asked.set()))
        try:
            assert tree["/tree/leaf"].data == b"new"
        finally:
            is_asked.set()


# --- imports --------------------------------------------------------------------------------------


def test_a_program_imports_only_the_recipes_that_it_uses(run: Any) -> None:
    text = """
        def recipes():
            return {name.rpartition(".")[2] for name in sys.modules if ".recipes." in name}
        client = connect()
        client.transaction().create("/limit", b"1").commit()
        assert not recipes() and not {"zkstore.client.history", "msgpack", "json", "uuid"} & set(sys.modules)
        assert client.setting("/limit", int).open().value == 1
        assert "setting" in recipes() and not recipes() & {"lock", "queue", "groups", "barrier", "cache"}
        print("done")
    """
    run(text)


@pytest.mark.parametrize("module", ["lock", "asyncio_tasks", "setting/cache"])
def test_a_child_uses_the_recipes_that_another_thread_was_importing_at_the_fork(
    run: Any, tmp_path: Path, module: str
) -> None:
    text = f"""
        import signal
        client = connect()
        importing, forking = threading.Event(), threading.Event()

        def pause(event, arguments):
            if event == "exec" and getattr(arguments[0], "co_filename", "").endswith("client/recipes/{module}.py"):
                importing.set()
                forking.wait()

        def use():
            with client.lock(f"/lock-{{os.getpid()}}"):
                client.setting("/limit", int, default=1, cache={str(tmp_path / "cache")!r})

        sys.addaudithook(pause)
        os.register_at_fork(before=forking.set)
        (user := threading.Thread(target=use)).start()
        importing.wait()
        if os.fork() == 0:
            signal.alarm({int(DEADLINE_S) // 2})
            use()
            sys.exit()
        user.join()
        assert os.wait()[1] == 0
        print("done")
    """
    run(text)


def test_a_setting_holds_dates_although_it_was_imported_while_the_time_was_frozen(run: Any) -> None:
    run("""
        import datetime, freezegun
        client = connect()
        client.create("/soon", b"soon")

        def use():
            for value in (datetime.date(2030, 1, 2), datetime.time(3, 4), datetime.datetime(2030, 1, 2, 3, 4)):
                with client.setting("/when", type(value), default=value) as when:
                    assert when.value == value
            assert "expected a date such as" in raises(Exception, client.setting("/soon", datetime.date).open)
            assert "expected a date and time" in raises(Exception, client.setting("/soon", datetime.datetime).open)

        with freezegun.freeze_time("2020-01-01"):
            use()
        use()
        print("done")
    """)


# --- words ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("kind", [*WRAPPERS, BlockingIterator, BlockingWatch])
def test_the_blocking_docstrings_do_not_mention_event_loops(kind: type) -> None:
    lines = pydoc.render_doc(kind, renderer=pydoc.plaintext).splitlines()
    assert [line for line in lines if re.search(r"await |async (with|for)|is cancelled|trio", line)] == []


def test_an_error_advises_a_thread_to_write_with(client: BlockingClient) -> None:
    limit, group, tree = client.setting("/limit", int, default=1), client.group("/group"), client.mirror("/tree")
    for use in (lambda: limit.value, limit.sync, lambda: len(group), group.changes, tree.changes):
        with pytest.raises(RuntimeError, match="`with"):
            use()
