"""Supports gevent and eventlet, which replace threads with greenlets. Their scheduler is called the hub.

Even under these libraries, the client's loop has a native thread of its own. So the client pings while a greenlet
blocks the hub, and the program sees no running asyncio loop. The loop's thread uses nothing that is monkey-patched, and
reaches greenlets only through `Hub.soon`.

Neither library is imported here. The functions check for monkey-patching on every call, because a program may patch
before or after it opens a client.
"""

import _socket
import os
import sys
import threading
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

_modules: Final[dict[str, Any]] = sys.modules


def _is_patched_by_gevent(module: str) -> bool:
    return module in getattr(_modules.get("gevent.monkey"), "saved", ())


def _is_patched_by_eventlet(module: str) -> bool:
    # eventlet lists `_thread` as "thread".
    return module.removeprefix("_") in getattr(_modules.get("eventlet.patcher"), "already_patched", ())


def is_patched(module: str) -> bool:
    """Return whether `module` (`_thread`, `socket` or `select`) is monkey-patched."""
    return _is_patched_by_gevent(module) or _is_patched_by_eventlet(module)


def original(module: str, name: str) -> Any:
    """Return the unpatched attribute `name` of `_thread`, `socket` or `select`. Raises AttributeError."""
    if _is_patched_by_gevent(module):
        return _modules["gevent.monkey"].get_original(module, name)
    if _is_patched_by_eventlet(module):
        return getattr(_modules["eventlet.patcher"].original(module), name)
    return getattr(__import__(module), name)


class Hub(ABC):
    """A common interface to the gevent or eventlet hub of one native thread, in one process."""

    def __init__(self, hub: Any) -> None:
        self.hub = hub
        self.pid = os.getpid()
        self._due: deque[Callable[[], object]] = deque()

    def soon(self, function: Callable[[], object]) -> None:
        """Schedule a non-blocking function in the hub. Any thread may call this."""
        self._due.append(function)
        self._wake()

    def _call_due(self) -> None:
        while self._due and self.pid == os.getpid():
            self._due.popleft()()

    @abstractmethod
    def _wake(self) -> None: ...

    @abstractmethod
    def spawn(self, function: Callable[[], object]) -> None:
        """Start a greenlet. Call this only in the hub's thread."""

    @abstractmethod
    def event(self) -> Any:
        """Return an event for greenlets, with `set()` and `wait(timeout_s)`."""


class _GeventHub(Hub):
    def __init__(self, hub: Any) -> None:
        super().__init__(hub)
        self._watcher = hub.loop.async_(ref=False)  # Any thread can wake it, and it does not keep the hub running.
        self._watcher.start(self._call_due)

    def _wake(self) -> None:
        if self.hub.loop is not None:  # A pool's thread destroys its hub when it ends.
            self._watcher.send()

    def spawn(self, function: Callable[[], object]) -> None:
        _modules["gevent"].spawn(function)

    def event(self) -> Any:
        return __import__("gevent.event").event.Event()


class _EventletHub(Hub):
    def __init__(self, hub: Any) -> None:
        super().__init__(hub)
        self._reader, self._writer = _socket.socketpair()
        self._reader.setblocking(False)
        self._writer.setblocking(False)
        # The hub may still have a listener for a closed file with the same descriptor number. Drop that listener.
        # Then add ours, which needs no handlers for an error or for the closing of the socket.
        hub.mark_as_reopened(self._reader.fileno())
        hub.add(hub.READ, self._reader.fileno(), self._read, lambda *_: None, None)

    def _wake(self) -> None:
        with suppress(BlockingIOError):
            self._writer.send(b"\0")

    def _read(self, _: int) -> None:
        if self.pid == os.getpid():  # A forked child must not consume the parent's wake-up bytes.
            with suppress(BlockingIOError):
                self._reader.recv(4096)
            self._call_due()

    def spawn(self, function: Callable[[], object]) -> None:
        _modules["eventlet"].spawn_n(function)

    def event(self) -> Any:
        return __import__("eventlet.green.threading").green.threading.Event()


def _existing_gevent_hub() -> Any:
    get_hub = getattr(_modules.get("gevent._hub_local"), "get_hub_if_exists", None)
    return None if get_hub is None else get_hub()


def _existing_eventlet_hub() -> Any:
    thread_local = getattr(_modules.get("eventlet.hubs"), "_threadlocal", None)
    return getattr(thread_local, "hub", None)


def current_hub() -> Hub | None:
    """Return the hub in which the caller must wait, or None if it has no hub or cannot switch greenlets."""
    if "greenlet" not in _modules:
        return None
    kind: type[Hub]
    if _is_patched_by_eventlet("_thread"):
        kind = _EventletHub
        hub = _modules["eventlet.hubs"].get_hub()
    elif _is_patched_by_gevent("_thread"):
        kind = _GeventHub
        hub = _modules["gevent"].get_hub()
    elif (hub := _existing_gevent_hub()) is not None:
        kind = _GeventHub
    elif (hub := _existing_eventlet_hub()) is not None:
        kind = _EventletHub
    else:
        return None
    # The hub cannot wait in itself. It is the caller in a signal handler, for example.
    if _modules["greenlet"].getcurrent() is getattr(hub, "greenlet", hub):
        return None
    ours: Hub | None = getattr(hub, "_zkstore", None)
    if ours is None or ours.pid != os.getpid():
        ours = hub._zkstore = kind(hub)
    return ours


class _Thread(threading.Thread):
    def _delete(self) -> None:
        with suppress(KeyError):  # Monkey-patching while the thread ran has changed its ident.
            super()._delete()  # type: ignore[misc]


def start_native_thread(function: Callable[[], object], name: str) -> threading.Thread | None:
    """Start a native thread that does not block exit. Returns its Thread, or None if `threading` is patched."""
    if is_patched("_thread"):
        original("_thread", "start_new_thread")(function, ())
        return None
    thread = _Thread(target=function, name=name, daemon=may_start_daemons())
    thread.start()
    return thread


def may_start_daemons() -> bool:
    """Return whether daemon threads are allowed. An isolated subinterpreter forbids them."""
    return bool(getattr(_modules["_thread"], "daemon_threads_allowed", lambda: True)())
