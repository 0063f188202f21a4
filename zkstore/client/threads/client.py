"""`connect_blocking`, and the blocking wrapper of the client. Each recipe is imported on first use."""

from __future__ import annotations

import logging
import os
import random
import sys
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from types import EllipsisType, LazyImportType
from typing import (
    TYPE_CHECKING,
    Any,
    Self,
    TypeForm,
    cast,
    overload,
)

import anyio

from zkstore.client import mistakes
from zkstore.client.client import Check, Client, connect
from zkstore.client.connect_string import Address
from zkstore.client.retrying import TRANSIENT_ERRORS, TRIES_MAX, Retries
from zkstore.client.session.connection import StreamDialler, dial_tcp
from zkstore.client.session.state import SessionState
from zkstore.client.threads.callbacks import check_callback
from zkstore.client.threads.feeds import BlockingWatch
from zkstore.client.threads.loop import LoopThread
from zkstore.client.threads.transaction import BlockingTransaction
from zkstore.client.threads.waiting import deadline_in, time_limit
from zkstore.client.threads.wrappers import (
    BlockingWrapper,
    Forwarded,
    blocking_method,
    documented_as,
    factory_method,
    iterator_method,
)
from zkstore.model.acl import Acl
from zkstore.protocol.opcodes import AddWatchMode
lazy from zkstore.client.recipes.setting.live import LiveSetting
lazy from zkstore.client.threads.history import BlockingHistory
lazy from zkstore.client.threads.recipes.barrier import BlockingBarrier, BlockingDoubleBarrier
lazy from zkstore.client.threads.recipes.counter import BlockingCounter
lazy from zkstore.client.threads.recipes.groups import BlockingAnnouncement, BlockingGroup, BlockingLiveService
lazy from zkstore.client.threads.recipes.lock import BlockingElection, BlockingLock, BlockingSemaphore
lazy from zkstore.client.threads.recipes.mirror import BlockingMirror
lazy from zkstore.client.threads.recipes.partitioner import BlockingPartitioner
lazy from zkstore.client.threads.recipes.queue import BlockingQueue
lazy from zkstore.client.threads.recipes.registration import BlockingRegistration
lazy from zkstore.client.threads.recipes.setting import BlockingLiveSetting

log = logging.getLogger("zkstore.client")


class BlockingClient(BlockingWrapper[Client]):
    """A `Client` for threads, created by `connect_blocking`. Any number of threads may use it at once.

    While there is no connection, calls wait; use `time_limit` to limit that.
    """

    _connect: Callable[..., Client]
    _is_opened_by_fork = False

    if not TYPE_CHECKING:  # A type checker that saw `__getattr__` would stop reporting misspelt attributes.
        __getattr__ = mistakes.missing_attribute

    @classmethod
    def _made_by(cls, connect: Callable[..., Client]) -> Self:
        client = connect()
        wrapper = cls(LoopThread(client), client)
        wrapper._connect = connect
        return wrapper

    def open(self) -> Self:
        """Connect, as `with` does.

        Raises ConnectionLossError or AuthFailedError, unless you passed `wait=False` to `connect_blocking`.
        """
        if not (self._loop_thread.is_inherited or self._is_opened_by_fork):
            self._loop_thread.open(self._object, deadline_in(None))
        # In a forked child, such as a worker whose start-up hook calls `open`, the first use of `_inner` opens a new
        # session. All that remains is to wait for its connection, unless the client has `wait=False`.
        elif self._inner._session.waits:
            self._call(self._inner._session.wait_connected_in_time)
        return self

    def close(self) -> None:
        """Close the session and stop the client's thread. Later calls raise SessionLostError.

        If a partitioner is running your function in threads, `close` first tells those calls to stop, and waits up to
        10 s for them to return. A lock or a queue item that is still in use is released only when its `with` block has
        ended. `close` waits at most a second for that release.

        The client also closes when the program exits, but without these two waits. In a forked child, `close` closes
        only the child's session.
        """
        self._loop_thread.close()

    def _recreated(self) -> Self:
        """Return the client for a forked child: one with a new session, or a closed one if the parent's was closed."""
        parent_session = self._object._session
        wrapper = self._made_by(partial(self._connect, auth=list(parent_session.identities), wait=False))
        if self._loop_thread.is_closing:
            wrapper._loop_thread.open(_closed(wrapper._object), None)
            wrapper._loop_thread.close()
        else:
            wrapper._loop_thread.open(wrapper._object, None)
            wrapper._object._session.waits = parent_session.waits
            wrapper._is_opened_by_fork = True
            for callback in self._loop_thread.followers:
                log.warning("the callback %r stays with the parent process; call on_each again after a fork", callback)
        return wrapper

    def __enter__(self) -> Self:
        return self.open()

    def __exit__(self, *_: object) -> None:
        self.close()

    time_limit = staticmethod(time_limit)

    @documented_as(Client.retry)
    def retry[*Ts, T](
        self, function: Callable[[*Ts], T], /, *args: *Ts, tries_max: int | None = TRIES_MAX, **keywords: Any
    ) -> T:
        retries = Retries(function, tries_max)
        check_callback(function)
        while True:
            try:
                return function(*args, **keywords)
            except TRANSIENT_ERRORS as error:
                pause_s = retries.pause_s(error, has_client_ended=self._inner._session.has_ended)
            # Sleep in the loop, so that a time limit or `close` interrupts it.
            self._call(partial(anyio.sleep, pause_s))

    state = Forwarded[SessionState]()
    acl = Forwarded[tuple[Acl, ...]]()
    session_id = Forwarded[int]()
    timeout_ms = Forwarded[int]()
    server = Forwarded[Address | None]()
    failure = Forwarded[str]()
    connections = Forwarded[int]()
    time_left_s = Forwarded[float]()
    states = iterator_method(Client.states)

    create = blocking_method(Client.create)
    create_with_stat = blocking_method(Client.create_with_stat)
    ensure_path = blocking_method(Client.ensure_path)
    set = blocking_method(Client.set)
    delete = blocking_method(Client.delete)
    set_acl = blocking_method(Client.set_acl)
    transaction = factory_method(Client.transaction, lambda: BlockingTransaction)
    get = blocking_method(Client.get)
    exists = blocking_method(Client.exists)
    children = blocking_method(Client.children)
    children_of = blocking_method(Client.children_of)
    children_and_stat = blocking_method(Client.children_and_stat)
    children_with_data = blocking_method(Client.children_with_data)
    get_acl = blocking_method(Client.get_acl)
    get_config = blocking_method(Client.get_config)
    reconfigure = blocking_method(Client.reconfigure)
    ephemerals = blocking_method(Client.ephemerals)
    descendant_count = blocking_method(Client.descendant_count)
    sync = blocking_method(Client.sync)
    add_auth = blocking_method(Client.add_auth)
    who_am_i = blocking_method(Client.who_am_i)
    remove_watches = blocking_method(Client.remove_watches)
    _add_watch = blocking_method(Client.add_watch)

    lock = factory_method(Client.lock, lambda: BlockingLock)
    read_lock = factory_method(Client.read_lock, lambda: BlockingLock)
    write_lock = factory_method(Client.write_lock, lambda: BlockingLock)
    semaphore = factory_method(Client.semaphore, lambda: BlockingSemaphore)
    election = factory_method(Client.election, lambda: BlockingElection)
    queue = factory_method(Client.queue, lambda: BlockingQueue)
    counter = factory_method(Client.counter, lambda: BlockingCounter)
    barrier = factory_method(Client.barrier, lambda: BlockingBarrier)
    double_barrier = factory_method(Client.double_barrier, lambda: BlockingDoubleBarrier)
    partitioner = factory_method(Client.partitioner, lambda: BlockingPartitioner)
    mirror = factory_method(Client.mirror, lambda: BlockingMirror)
    register = factory_method(Client.register, lambda: BlockingRegistration)
    group = factory_method(Client.group, lambda: BlockingGroup)
    announce = factory_method(Client.announce, lambda: BlockingAnnouncement)
    discover = factory_method(Client.discover, lambda: BlockingLiveService)

    @overload
    def setting[T](
        self,
        path: str,
        type: type[T],
        *,
        default: T = ...,
        validate: Check[T] = ...,
        parse: Callable[[str], object] | None = ...,
        cache: str | os.PathLike[str] | None = ...,
        report: str | None = ...,
        acl: Sequence[Acl] | None = ...,
    ) -> BlockingLiveSetting[T]: ...
    @overload
    def setting[T](
        self,
        path: str,
        type: TypeForm[T],
        *,
        default: T = ...,
        validate: Check[T] = ...,
        parse: Callable[[str], object] | None = ...,
        cache: str | os.PathLike[str] | None = ...,
        report: str | None = ...,
        acl: Sequence[Acl] | None = ...,
    ) -> BlockingLiveSetting[T]: ...
    @documented_as(Client.setting, "BlockingLiveSetting")
    def setting[T](
        self,
        path: str,
        type: TypeForm[T],
        *,
        default: T | EllipsisType = ...,
        validate: Callable[[T], object] | None = None,
        parse: Callable[[str], object] | None = None,
        cache: str | os.PathLike[str] | None = None,
        report: str | None = None,
        acl: Sequence[Acl] | None = None,
    ) -> BlockingLiveSetting[T]:
        def make() -> LiveSetting[T]:
            return self._inner.setting(
                path,
                type,
                default=cast("T", default),
                validate=validate,
                parse=parse,
                cache=cache,
                report=report,
                acl=acl,
            )

        return self._wrap(BlockingLiveSetting, make)

    def add_watch(
        self, path: str, mode: AddWatchMode = AddWatchMode.PERSISTENT, *, watch: BlockingWatch | None = None
    ) -> BlockingWatch:
        """Watch `path` for every change. The recursive `mode` watches the whole subtree; see `Client.add_watch`."""
        watch = BlockingWatch() if watch is None else watch
        self._add_watch(path, mode, watch=watch)  # type: ignore[arg-type]  # It only needs an EventReceiver.
        return watch

    @property
    def history(self) -> BlockingHistory:
        """An object for reading past versions of znodes; see `History`."""
        return self._wrap(BlockingHistory, lambda: self._inner.history)


@asynccontextmanager
async def _closed(client: Client) -> AsyncIterator[None]:
    await client.close()
    yield


@mistakes.explains_timeout
def connect_blocking(
    servers: str | Sequence[str],
    *,
    timeout_ms: int = 10_000,
    connect_timeout_ms: float | None = None,
    auth: Iterable[tuple[str, bytes | None]] = (),
    read_only: bool = False,
    dial: StreamDialler = dial_tcp,
    rng: random.Random | None = None,
    renew_session: bool | None = True,
    acl: Sequence[Acl] | None = None,
    wait: bool = True,
) -> BlockingClient:
    """Return a client for threads, with the arguments of `connect`. Use it with `with`, or `open()` and `close()`.

        with connect_blocking("zk1,zk2,zk3/app") as client:
            data, stat = client.get("/config")

    By default, this client opens a new session when its session is lost. It closes when it is garbage-collected.

    After a fork, the child process opens a session of its own when it first uses the client. The child does not inherit
    the parent's locks, registrations, watches or callbacks.

    Under gevent and eventlet, other greenlets run while a call waits.
    """
    make = partial(
        connect,
        servers,
        timeout_ms=timeout_ms,
        connect_timeout_ms=connect_timeout_ms,
        auth=auth,
        read_only=read_only,
        dial=dial,
        rng=rng,
        renew_session=renew_session,
        acl=acl,
        wait=wait,
    )
    return BlockingClient._made_by(make)


def _import_recipes() -> None:
    """Do this before a fork. A module that another thread is importing then would stay locked in the child."""
    for module in (__name__, Client.__module__):
        for value in list(vars(sys.modules[module]).values()):
            if isinstance(value, LazyImportType):
                value.resolve()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_import_recipes)
