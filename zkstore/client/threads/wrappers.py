"""Helpers that declare a blocking wrapper with one line per member of the async class, and keep its signatures.

    class BlockingCounter(BlockingWrapper[Counter]):
        path = Forwarded[str]()                                            # an attribute or a property
        add = blocking_method(Counter.add)                                 # an async method
        values = iterator_method(Counter.values)                           # a method that returns an async iterator

    class BlockingClient(BlockingWrapper[Client]):
        counter = factory_method(Client.counter, lambda: BlockingCounter)  # a method whose result needs a wrapper

The wrapper of a recipe that is used with `async with` derives from `ContextWrapper` or `OpenableWrapper`.

In a forked child, a wrapper recreates its async object on first use, by repeating the call that created it in the
parent, such as `client.counter(path)`. That call uses another wrapper, which recreates its own object in the same way.
The chain ends at the client, which opens a new session.

A wrapper's `_object` is its async object, and `_loop_thread` runs that object's event loop. The thread `is_inherited`
in a forked child, where it does not run. `_inner` and `_loop` are the same two objects, but in a forked child they are
first recreated. An `OpenBlock` is an `async with` block that the loop holds open for a thread. `deadline_in(None)` is
the end of the caller's `time_limit`, if any.
"""

import functools
import inspect
import os
import re
import sys
import threading
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from types import FrameType
from typing import Any, ClassVar, Concatenate, Final, NamedTuple, Self, cast, get_args

from zkstore.client.session.session import FIRST_CONNECTION_S
from zkstore.client.threads.feeds import BlockingIterator, BlockingWatch
from zkstore.client.threads.loop import LoopThread, OpenBlock
from zkstore.client.threads.waiting import Mutex, deadline_in
from zkstore.common.system import clock_s
from zkstore.errors import SessionLostError

_POLL_INTERVAL_S: Final = 0.05
_ABOUT_LOOPS: Final = re.compile(r"await|async|anext|cancel|trio|\btask", re.IGNORECASE)


class BlockingWrapper[A]:
    """Wraps an async object for use from threads.

    Once the loop uses the object, other threads change it only through `plain_method` and `chaining_method`.
    """

    _survives_fork: ClassVar[bool] = True

    def __init__(self, loop: LoopThread, inner: A) -> None:
        self._loop_thread = loop
        self._object = inner
        self._reference = loop.reference()  # keeps the client open while this wrapper exists
        self._make: Callable[[], Self] | None = None  # repeats the call that created this wrapper
        self._recreate_locks: dict[int, Mutex] = {}  # by pid, because a fork may happen while one is held

    def __repr__(self) -> str:
        if self._loop_thread.is_inherited:
            return f"<{type(self).__name__} of the parent process>"
        return f"<blocking {self._loop.run_sync(self._inner.__repr__).removeprefix('<')}"

    @property
    def _loop(self) -> LoopThread:
        """`_loop_thread`, which a forked child first replaces with its own."""
        if self._loop_thread.is_inherited:
            self._recreate_after_fork()
        return self._loop_thread

    @property
    def _inner(self) -> A:
        """`_object`, the async object, which a forked child first replaces with its own."""
        if self._loop_thread.is_inherited:
            self._recreate_after_fork()
        return self._object

    def _recreate_after_fork(self) -> None:
        lock = self._recreate_locks.setdefault(os.getpid(), Mutex())
        if not lock.acquire(deadline_in(None)):
            raise TimeoutError("the time limit passed while waiting")
        try:
            if self._loop_thread.is_inherited:
                vars(self).update(vars(self._recreated()))
        finally:
            lock.release()

    def _recreated(self) -> Self:
        if self._make is None or not self._survives_fork:
            self._loop_thread.check_process()  # In a forked child, this raises.
        assert self._make is not None
        return self._make()

    def _forward_target(self) -> A:
        """Return the object whose attributes `Forwarded` reads."""
        return self._inner

    def _call[T](self, function: Callable[[], Awaitable[T]]) -> T:
        return self._loop.call(function)

    def _feed[T](self, function: Callable[[], AsyncIterable[T]]) -> BlockingIterator[T]:
        return BlockingIterator(self._loop, self._loop.run_sync(function))

    def _wrap[W: BlockingWrapper[Any]](self, wrapper: type[W], function: Callable[[], Any]) -> W:
        """Wrap the new object that `function` makes in this thread. Its constructor must not use an event loop."""
        given = wrapper(self._loop, function())
        given._make = functools.partial(self._wrap, wrapper, function)
        return given


class _Entry(NamedTuple):
    """An open block, with the frame and the thread that entered it."""

    block: OpenBlock[Any]
    frame: FrameType
    thread: int


class ContextWrapper[A](BlockingWrapper[A]):
    """Wraps an async context manager. A subclass's `__enter__` calls `_enter`, and chooses the value for `as`."""

    def __init__(self, loop: LoopThread, inner: A) -> None:
        super().__init__(loop, inner)
        self._entries: list[_Entry] = []

    def _recreated(self) -> Self:
        wrapper = super()._recreated()
        wrapper._entries = self._entries  # The child may reach the end of a block that the parent has entered.
        return wrapper

    def _enter[T, W: BlockingWrapper[Any]](
        self, manager: AbstractAsyncContextManager[T], wrap: Callable[[T, OpenBlock[T]], W]
    ) -> W:
        self._loop.check_caller()
        block = OpenBlock(self._loop, manager)
        entry = _Entry(block, sys._getframe(2), threading.get_ident())  # the frame that called `__enter__`
        try:
            wrapper = wrap(block.enter(deadline_in(None)), block)
            self._entries.append(entry)
        except BaseException:  # such as Ctrl-C
            block.give_up()
            raise
        return wrapper

    def _note_failure(self, value: Any, error: BaseException) -> None:
        """A hook that is called if the body of a block raises `error`. `value` is what entering the block returned.

        The hook is needed because the async context manager never sees `error`. It sees only a cancellation.
        """

    def __exit__(self, kind: type[BaseException] | None, error: object = None, *_: object) -> None:
        # Several blocks may be open. A `with` ends in the frame that began it, but a generator's frame may have moved
        # to another thread. An ExitStack ends in another frame, and perhaps in another thread too.
        frame = sys._getframe(1)
        thread = threading.get_ident()
        # So prefer a block of this frame, then one of this thread, and among equals the newest.
        entry = max(self._entries[::-1], key=lambda each: (each.frame is frame, each.thread == thread), default=None)
        if entry is None:
            raise RuntimeError(f"{self!r} was exited without being entered")
        try:
            self._entries.remove(entry)
            if isinstance(error, BaseException):
                self._note_failure(entry.block.value(), error)
            entry.block.leave(is_failed=kind is not None)
        except KeyboardInterrupt:
            entry.block.leave(is_failed=True)
            raise


class OpenableWrapper[A](BlockingWrapper[A]):
    """Wraps an async context manager that returns itself on entry, and that ends silently with its client.

    With `wait=False`, and after a fork, the wrapper may be open while the async object still waits for a server.
    """

    _keeps_client: ClassVar[bool] = True

    def __init__(self, loop: LoopThread, inner: A) -> None:
        super().__init__(loop, inner)
        self._block: OpenBlock[Any] | None = None

    def open(self) -> Self:
        """Open this object, as `with` does. It stays open until you call `close()`, or the client closes.

        If you passed `wait=False` to `connect_blocking`, this returns even without a connection, and the object is
        brought up to date once the client connects. The exception is a `BlockingLiveSetting` that has neither a default
        nor a cached value: it waits for a server.
        """
        loop = self._loop
        loop.check_caller()
        if self._block is not None:
            raise RuntimeError(f"{self!r} was used before; ask the client for a new one")
        block = self._new_block()
        try:
            if loop.client._session.waits or self._must_enter():
                block.enter(deadline_in(None))
            else:
                block.begin()
                self._wait_while_connectable(block)
        except BaseException:  # such as Ctrl-C
            block.give_up()
            raise
        block.unattended = repr(self)  # Nobody waits from now on, so a failure to enter is logged under this name.
        self._block = block
        return self

    def close(self) -> None:
        """Close this object, as the end of its `with` block does."""
        self._leave(is_failed=False)

    def __enter__(self) -> Self:
        return self.open()

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self._leave(is_failed=kind is not None)

    def _leave(self, *, is_failed: bool) -> None:
        block = self._block
        if block is None or block.is_leaving:
            return
        if self._loop_thread.is_inherited:
            block.is_leaving = True
            return
        try:
            with suppress(SessionLostError):
                block.leave(is_failed=is_failed or not block.is_entered)
        except KeyboardInterrupt:
            block.leave(is_failed=True)
            raise

    def _must_enter(self) -> bool:
        """Return whether the object has nothing to show until it is entered, and limits its own wait for a server."""
        return False

    def _new_block(self) -> OpenBlock[Any]:
        client = self._loop_thread.client
        manager = cast("AbstractAsyncContextManager[A]", self._object)
        must_enter = self._must_enter()  # The block must not refer to `self`, or a dropped wrapper would stay.

        @asynccontextmanager
        async def once_connected() -> AsyncIterator[None]:
            if not client._session.waits and not must_enter:
                await client.session_lease()
            async with manager:
                yield

        return OpenBlock(self._loop_thread, once_connected(), keeps_client=self._keeps_client)

    def _wait_while_connectable(self, block: OpenBlock[Any]) -> None:
        """Wait until `block` is entered, and raise the error if entering fails.

        The wait lasts only while the client is connected or has just begun to connect.
        """
        client = self._loop_thread.client
        limit = deadline_in(None)
        timeout_s = client._connect_timeout_ms / 1000 if client._session.waits else FIRST_CONNECTION_S
        while not block.settled.is_set:
            now_s = clock_s()
            if limit is not None and now_s >= limit:
                return
            if not client.state.is_connected and now_s >= self._loop_thread.opened_at_s + timeout_s:
                return
            block.settled.wait(min(now_s + _POLL_INTERVAL_S, limit or float("inf")))
        if not block.is_leaving:
            block.value()

    def _waiting_block(self) -> OpenBlock[Any] | None:
        """Return the block if the user has opened it but it is not entered yet."""
        if self._loop_thread.is_inherited:
            self._recreate_after_fork()
        block = self._block
        return None if block is None or block.is_entered else block

    def _call[T](self, function: Callable[[], Awaitable[T]]) -> T:
        if (block := self._waiting_block()) is None:
            return super()._call(function)

        async def once_entered() -> T:
            if not self._loop_thread.client._session.waits:
                await self._loop_thread.client._session.wait_connected_in_time()
            await block.wait_entered()
            return await function()

        return super()._call(once_entered)

    def _feed[T](self, function: Callable[[], AsyncIterable[T]]) -> BlockingIterator[T]:
        if (block := self._waiting_block()) is None:
            return super()._feed(function)

        async def once_entered() -> AsyncIterator[T]:
            await block.wait_entered()
            async for item in function():
                yield item

        return BlockingIterator(self._loop_thread, once_entered())


class LiveWrapper[A](OpenableWrapper[A]):
    """Wraps a live local copy of znodes, such as a mirror. If it was open at a fork, it reopens in the child.

    Attributes:
        _fallback: the content to show until the first copy arrives from a server. In a forked child, this is the last
            content that the parent process had. Otherwise it is a default.
    """

    _keeps_client = False
    _fallback: Any

    def _content(self) -> Any:
        """Return the async object's content, in the form of `_fallback`."""
        raise NotImplementedError

    def _inherit(self, parents: A) -> None:
        """A hook that is called in a forked child with the parent's async object, before the child's is entered."""

    def _recreated(self) -> Self:
        wrapper = super()._recreated()
        if (block := self._block) is not None:
            wrapper._fallback = self._content() if block.is_entered else self._fallback
            wrapper._inherit(self._object)
            wrapper._block = wrapper._new_block()
            wrapper._block.unattended = block.unattended
            if block.is_leaving:
                wrapper._block.ask_to_leave(is_failed=True)
            wrapper._block.begin()
        return wrapper

    def _forward_target(self) -> A:
        self._shows_fallback()  # Called only to wait for the first copy.
        return self._object

    def _shows_fallback(self) -> bool:
        """Wait for the first copy while a server may still deliver it. Return whether there is no copy yet."""
        if (block := self._waiting_block()) is None:
            return False
        if not self._loop_thread.is_own_thread:
            with suppress(SessionLostError):  # A closed copy still shows its last content.
                self._wait_while_connectable(block)
        return not block.is_entered


class Forwarded[T]:
    """Forwards to the async object's attribute of the same name. A property must be safe to read from any thread."""

    def __set_name__(self, owner: type, name: str) -> None:
        self._name = name
        # Take the docstring from the wrapped class, which is the X in the owner's base `BlockingWrapper[X]`.
        originals = (each for base in getattr(owner, "__orig_bases__", ()) for each in get_args(base))
        shown = next((getattr(each, name) for each in originals if hasattr(each, name)), None)
        self.__doc__ = _doc_for_threads(shown.fget) if isinstance(shown, property) and shown.fget else ""

    def __get__(self, wrapper: BlockingWrapper[Any] | None, owner: type | None = None) -> T:
        if wrapper is None:
            return cast("T", self)
        return getattr(wrapper._forward_target(), self._name)  # type: ignore[no-any-return]

    def __set__(self, wrapper: BlockingWrapper[Any], value: T) -> None:
        raise AttributeError(f"{self._name} cannot be set")


def blocking_method[**P, T](method: Callable[Concatenate[Any, P], Awaitable[T]]) -> Callable[Concatenate[Any, P], T]:
    """Wrap an async method, so that the calling thread blocks until it has the result."""

    def call(self: BlockingWrapper[Any], /, *args: P.args, **kwargs: P.kwargs) -> T:
        if kwargs.get("watch") is not None:
            BlockingWatch.bind(kwargs["watch"], self._loop)
        return self._call(_bound(self, method, args, kwargs))  # type: ignore[no-any-return]

    return documented_as(method)(call)


def plain_method[**P, T](method: Callable[Concatenate[Any, P], T]) -> Callable[Concatenate[Any, P], T]:
    """Wrap a synchronous method that any thread may call, and whose result needs no wrapper."""

    def call(self: BlockingWrapper[Any], /, *args: P.args, **kwargs: P.kwargs) -> T:
        return getattr(self._inner, method.__name__)(*args, **kwargs)  # type: ignore[no-any-return]

    return documented_as(method)(call)


def factory_method[**P, W: BlockingWrapper[Any]](
    method: Callable[Concatenate[Any, P], Any], wrapper: Callable[[], type[W]]
) -> Callable[Concatenate[Any, P], W]:
    """Wrap a synchronous method whose result needs a wrapper too.

    `wrapper` is a lambda that only names the class, so that a lazy import of it waits for the first call.
    """
    (wrapper_name,) = wrapper.__code__.co_names

    def call(self: BlockingWrapper[Any], /, *args: P.args, **kwargs: P.kwargs) -> W:
        return self._wrap(wrapper(), _bound(self, method, args, kwargs))

    return documented_as(method, wrapper_name)(call)


def chaining_method[**P, W: BlockingWrapper[Any]](
    method: Callable[Concatenate[Any, P], Any],
) -> Callable[Concatenate[W, P], W]:
    """Wrap a synchronous method that any thread may call, and that returns `self`."""

    def call(self: W, /, *args: P.args, **kwargs: P.kwargs) -> W:
        getattr(self._inner, method.__name__)(*args, **kwargs)
        return self

    return documented_as(method, "Self")(call)


def iterator_method[**P, T](
    method: Callable[Concatenate[Any, P], AsyncIterable[T]],
) -> Callable[Concatenate[Any, P], BlockingIterator[T]]:
    """Wrap a method that returns an async iterator."""

    def call(self: BlockingWrapper[Any], /, *args: P.args, **kwargs: P.kwargs) -> BlockingIterator[T]:
        return self._feed(_bound(self, method, args, kwargs))

    return documented_as(method, BlockingIterator.__name__)(call)


def _bound(wrapper: BlockingWrapper[Any], method: Callable[..., Any], args: Any, kwargs: Any) -> Callable[[], Any]:
    return lambda: getattr(wrapper._inner, method.__name__)(*args, **kwargs)


def documented_as[T](method: Callable[..., Any], result: str | None = None) -> Callable[[T], T]:
    """Return a decorator that copies the name, signature and docstring of `method`."""

    def describe(function: Any) -> Any:
        functools.update_wrapper(function, method)
        function.__doc__ = _doc_for_threads(method)
        if result is not None:
            function.__signature__ = inspect.signature(method).replace(return_annotation=result)
        return function

    return describe


def _doc_for_threads(method: Callable[..., Any]) -> str:
    """Return the docstring of an async method. A pointer replaces the paragraphs that only hold in an event loop."""
    paragraphs = (method.__doc__ or "").split("\n\n")
    kept = [each for each in paragraphs if not _ABOUT_LOOPS.search(each)]
    if kept != paragraphs:
        kept.append(f"This is the blocking form of `{method.__qualname__}`, whose docstring says more.")
    return "\n\n".join(kept)
