"""Delivers events, states and changes to threads, either by iteration or to a callback."""

import asyncio
import logging
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import AsyncIterable, Callable
from contextlib import suppress
from functools import partial
from typing import Final, Self

from zkstore.client.background.exit_hooks import CLEAN_UP_S_MAX
from zkstore.client.loops import Mailbox
from zkstore.client.threads.callbacks import CallbackQueue, call_back, check_callback
from zkstore.client.threads.loop import KeepAlive, LoopJob, LoopThread
from zkstore.client.threads.waiting import Mutex, ThreadNotifier, deadline_in, time_limit
from zkstore.client.watch_table import WatchEvent
from zkstore.errors import ClientError, SessionLostError, WatchOverflowError
from zkstore.limits import WATCH_EVENTS_MAX

_TIMED_OUT: Final = "no item arrived within the timeout"
_ENDED: Final = "no more items will arrive"
_AHEAD_MAX: Final = 64
"""`on_each` queues at most this many calls of its callback, so that a slow callback slows the source of the items."""


log = logging.getLogger("zkstore.client")


class BlockingFeed[T](ABC):
    """A blocking stream of items: use `for item in feed`, or `feed.receive()`. A `with` block closes it."""

    @abstractmethod
    def receive(self, timeout_ms: float | None = None) -> T:
        """Return the next item.

        Raises TimeoutError if no item arrives within `timeout_ms`. An item that arrives later is kept for the next
        call. After the last item, the call raises EOFError. If an error such as SessionLostError has ended the stream,
        the call raises that error instead.
        """

    @abstractmethod
    def close(self) -> None:
        """Stop accepting items, and wake any thread that waits for one."""

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> T:
        try:
            return self.receive()
        except EOFError:
            raise StopIteration from None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class BlockingWatch(BlockingFeed[WatchEvent]):
    """A `Watch` for threads. You may pass one to any number of reads.

        watch = BlockingWatch()
        client.get("/config", watch=watch)
        event = watch.receive(timeout_ms=5000)

    If you create the watch with a `callback`, a background thread calls that function for each event. All callbacks of
    a client's watches run one at a time, in the order of the events. A callback may use the client, and its errors are
    logged. A watch ends when its session is lost. Iterate over `client.states()` to learn when there is a new session,
    and then set the watch again.
    """

    def __init__(self, callback: Callable[[WatchEvent], object] | None = None) -> None:
        if callback is not None:
            check_callback(callback)
        self.closed = False
        self._callback = callback
        self._events: deque[WatchEvent] = deque()
        self._arrival = ThreadNotifier()
        self._end: ClientError | None = None
        self._calls = CallbackQueue()  # `bind` replaces this with the client's queue.
        self._calls.close()  # A closed queue still runs calls, but its thread ends whenever it is idle.
        self._loop: LoopThread | None = None
        self._reference: KeepAlive | None = None  # keeps the client open while this watch is open

    @staticmethod
    def bind(watch: object, loop: LoopThread) -> None:
        """Internal: validate the argument `watch`, and attach it to the loop that delivers its events."""
        if not isinstance(watch, BlockingWatch):
            raise TypeError(f"a blocking client's watch is a BlockingWatch() or BlockingWatch(callback), not {watch!r}")
        # Start afresh in a forked child, because a thread of the parent may have been in the callback at the fork.
        if watch._loop is not None and watch._loop.is_inherited:
            watch._events = deque()
            watch._arrival = ThreadNotifier()
        watch._loop = loop
        watch._reference = loop.reference()
        watch._calls = loop.callbacks
        loop.watches.add(watch)

    def receive(self, timeout_ms: float | None = None) -> WatchEvent:
        if self._callback is not None:
            raise RuntimeError("this watch hands its events to its callback; make one without a callback to take them")
        if self._loop is not None:
            self._loop.check_process()
        deadline = deadline_in(timeout_ms)
        while True:
            arrival = self._arrival.next
            is_closed = self.closed  # Read it first, so that no event that arrived before the close is missed.
            with suppress(IndexError):
                return self._events.popleft()
            if is_closed:
                raise self._end or EOFError(_ENDED)
            if not arrival.wait(deadline):
                raise TimeoutError(_TIMED_OUT)

    def close(self) -> None:
        self.closed = True
        self._reference = None
        self._arrival.notify()

    def put(self, event: WatchEvent) -> None:
        """Internal: add an event."""
        if self.closed:
            return
        if len(self._events) >= WATCH_EVENTS_MAX:
            self.fail(WatchOverflowError(f"{WATCH_EVENTS_MAX} events were unread; the watch ended at {event.path}"))
            return
        self._events.append(event)
        self._arrival.notify()
        if (callback := self._callback) is not None:
            self._calls.add(callback, lambda: call_back(callback, self._events.popleft()))

    def fail(self, error: ClientError) -> None:
        """Internal: end the watch with `error`."""
        if not self.closed:
            self._end = error
            self.close()
            if self._callback is not None and not (self._loop is not None and self._loop.is_closing):
                level = logging.WARNING if isinstance(error, SessionLostError) else logging.ERROR
                log.log(level, "the callback %r gets no more events: %s", self._callback, error)


class BlockingIterator[T](BlockingFeed[T]):
    """A blocking wrapper for an async iterator, such as `client.states()` or `mirror.changes()`."""

    def __init__(self, loop: LoopThread, items: AsyncIterable[T]) -> None:
        self._loop = loop
        self._items = aiter(items)
        self._is_closed = False
        self._reference = loop.reference()
        self._taking = Mutex()
        self._next: LoopJob[list[T]] | None = None
        self._taken: deque[T] = deque()

    def receive(self, timeout_ms: float | None = None) -> T:
        self._loop.check_process()
        deadline = deadline_in(timeout_ms)
        if not self._taking.acquire(deadline):
            raise TimeoutError(_TIMED_OUT)
        try:
            return self._take(deadline)
        finally:
            self._taking.release()

    async def _next_items(self) -> list[T]:
        """Wait for an item. Also take those that are ready behind it, if the iterator offers that."""
        items = [await anext(self._items)]
        if hasattr(self._items, "_take_ready"):
            items += self._items._take_ready()
        return items

    def _take(self, deadline: float | None) -> T:
        if self._taken and not self._is_closed:
            return self._taken.popleft()
        # After a timeout the job is kept for the next call, because cancelling it would end `_items` for good if that
        # is an async generator.
        job = self._next
        if job is None:
            job = LoopJob(self._next_items)
            self._loop.start(job)
            self._next = job
        if self._is_closed:
            self._loop.cancel(job)
            raise EOFError(_ENDED)
        if not job.done.wait(deadline):
            # Let the loop run briefly, so that a timeout of 0 finds an item that is ready.
            # Each empty call waits for another turn of the loop, and the job may need more than one.
            with time_limit(CLEAN_UP_S_MAX * 1000):
                self._loop.run_sync(lambda: None)
                self._loop.run_sync(lambda: None)
            if not job.done.is_set:
                raise TimeoutError(_TIMED_OUT)
        self._next = None
        if self._is_closed:
            raise EOFError(_ENDED)
        try:
            self._taken.extend(job.result())
        except StopAsyncIteration:
            raise EOFError(_ENDED) from None
        return self._taken.popleft()

    def close(self) -> None:
        self._is_closed = True
        job = self._next

        async def in_loop() -> None:
            if job is not None and job.task is not None:
                job.task.cancel()
                await asyncio.wait([job.task])
            if aclose := getattr(self._items, "aclose", None):  # Unread changes in an open iterator pause a mirror.
                await aclose()

        if not self._loop.is_inherited:
            self._loop.start(LoopJob(in_loop))

    def on_each(self, callback: Callable[[T], object]) -> Self:
        """Call `callback` with each item, in a background thread, until the items end or you call `close()`.

            client.states().on_each(print)

        A client runs its callbacks one at a time, so a slow callback delays the others. Callbacks for `states()` are an
        exception: they have their own thread, so other callbacks do not delay them.

        The callback may use the client. If it raises an exception, the exception is logged. Each iterator can have only
        one callback.
        """
        loop = self._loop
        earlier = self._next
        room = asyncio.Semaphore(_AHEAD_MAX)
        loop.check_process()
        check_callback(callback)
        # Only `client.states()` is a Mailbox.
        calls = loop.state_callbacks if isinstance(self._items, Mailbox) else loop.callbacks

        def deliver(item: T) -> None:
            loop.soon(room.release)
            if not self._is_closed:
                call_back(callback, item)

        async def follow() -> list[T]:
            try:
                if earlier is not None and earlier.task is not None:  # A `receive` has timed out.
                    await earlier.task
                    self._taken.extend(earlier.result())
                while not self._is_closed:
                    while self._taken:
                        await room.acquire()
                        calls.add(callback, partial(deliver, self._taken.popleft()), feed=self)
                    self._taken.extend(await self._next_items())
            except StopAsyncIteration:
                pass
            except SessionLostError as error:
                if not loop.is_closing:
                    log.warning("the callback %r gets no more items: %s", callback, error)
            except Exception:
                log.exception("the callback %r gets no more items", callback)
            finally:
                loop.followers.remove(callback)
            raise StopAsyncIteration

        loop.followers.append(callback)
        self._next = LoopJob(follow)
        loop.start(self._next)
        return self
