"""Looks up the host names that this process dials or listens on, and remembers the answers.

The system's look-up cannot be cancelled, and takes five seconds for each dead name server. So each look-up runs in its
own thread, and its answer is kept even if nobody waits for it any more. Only one look-up of a name runs at a time.
"""

import logging
import os
import socket
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, Final

import trio

from zkstore.common.ipv6_zones import with_numeric_zone
from zkstore.consensus.dialling.hosts import HostCache

logger = logging.getLogger(__name__)

type SocketAddress = tuple[int, tuple[Any, ...]]
"""An address family, and a socket address in that family's format."""

_BLOCKING_WAIT_S: Final = 0.1
_SLOW_S: Final = 2.0
_WARNING_INTERVAL_S: Final = 60.0


class Resolver:
    """Looks up names in the background, and keeps the results in `hosts`. Any thread may call its methods."""

    def __init__(self) -> None:
        self.hosts = HostCache()
        self._changed = threading.Condition()
        self._subscribers: list[Callable[[], None]] = []
        self._next_warning_s = 0.0

    def look_up(self, hosts: Iterable[str]) -> None:
        """Start a look-up for each of these names, unless one is already running."""
        with self._changed:
            for host in filter(self.hosts.begin_lookup, hosts):
                try:
                    threading.Thread(target=self._run, args=(host,), name=f"look-up of {host}", daemon=True).start()
                except RuntimeError as error:  # The system refuses another thread.
                    self.hosts.failed(host, str(error))

    def has_result(self, host: str) -> bool:
        """Return whether a look-up of the host has ever ended. If so, `resolve` does not block for long."""
        entry = self.hosts[host]
        return bool(entry.ips or entry.error)

    def resolve(self, host: str, port: int) -> list[SocketAddress]:
        """Look up a host's addresses. Raises OSError.

        Only the first look-up of a host is awaited in full. Later calls return the last good addresses, unless the name
        servers answer at once.
        """
        with self._changed:
            wait_s = 0.0 if self.hosts[host].is_pending else _BLOCKING_WAIT_S
            self.look_up([host])
            self._changed.wait_for(lambda: not self.hosts[host].is_pending, wait_s if self.has_result(host) else None)
            entry = self.hosts[host]
        if not entry.ips:
            raise OSError(entry.problem)
        return [socket_address(ip, port) for ip in entry.ips]

    def answers(self) -> dict[str, tuple[str, ...]]:
        """Return the last good addresses of each name."""
        with self._changed:
            return {host: entry.ips for host, entry in self.hosts.entries.items() if entry.ips}

    def restore(self, answers: Mapping[str, Sequence[str]]) -> None:
        """Adopt the `answers` of an earlier process, for the names that have no address yet."""
        with self._changed:
            for host in answers.keys() - self.answers().keys():
                self.hosts.resolved(host, answers[host])

    @contextmanager
    def subscribed(self, on_result: Callable[[], None]) -> Iterator[None]:
        """Call `on_result` in the current event loop whenever a look-up ends."""
        notify = partial(trio.lowlevel.current_trio_token().run_sync_soon, on_result)
        with self._changed:
            self._subscribers.append(notify)
        try:
            yield
        finally:
            with self._changed:
                self._subscribers.remove(notify)

    def _run(self, host: str) -> None:
        began_s = time.monotonic()
        ips = []
        problem = ""
        try:
            ips = [ip_of(each) for each in socket_addresses(host, port=0)]
        except OSError as error:
            problem = reason(error)
            if error.errno in (socket.EAI_AGAIN, socket.EAI_FAIL):
                problem = f"the name servers (DNS) fail, do not answer, or do not know this name ({problem})"
                self._warn(f"{host} cannot be looked up: {problem}")
        if (took_s := time.monotonic() - began_s) >= _SLOW_S:
            self._warn(f"the look-up of {host} took {took_s:.0f} s, so a name server (DNS) seems to be slow or dead")
        with self._changed:
            if ips:
                self.hosts.resolved(host, ips)
            else:
                self.hosts.failed(host, problem)
            self._changed.notify_all()
            for notify in self._subscribers:
                notify()

    def _warn(self, text: str) -> None:
        if (now_s := time.monotonic()) >= self._next_warning_s:
            self._next_warning_s = now_s + _WARNING_INTERVAL_S
            logger.warning("%s. Known addresses are used meanwhile. Check the name servers in /etc/resolv.conf", text)


RESOLVER: Final = Resolver()
"""The resolver that the whole process shares, because all its parts use the same name servers."""


def connect_blocking(host: str, port: int, timeout_s: float) -> socket.socket | None:
    """Return a connection to the first of the host's addresses that accepts one, or None."""
    with suppress(OSError):
        for address in RESOLVER.resolve(host, port):
            with suppress(OSError):
                return socket.create_connection((ip_of(address), port), timeout_s)
    return None


def socket_addresses(host: str, port: int, flags: int = 0) -> list[SocketAddress]:
    """Ask the system for a host's addresses, in its order of preference. Raises OSError."""
    try:
        resolved = socket.getaddrinfo(with_numeric_zone(host), port, type=socket.SOCK_STREAM, flags=flags)
    except ValueError as error:  # The name has an empty or overlong label.
        raise OSError(str(error)) from None
    return list(dict.fromkeys((family, address) for family, _, _, _, address in resolved))


def socket_address(ip: str, port: int) -> SocketAddress:
    """Convert an IP address, without asking a name server. Raises OSError."""
    return socket_addresses(ip, port, socket.AI_NUMERICHOST)[0]


def ip_of(address: SocketAddress) -> str:
    """Format the IP address with its zone, if any. A link-local address is of no use without its zone."""
    _, (host, _, *ipv6_fields) = address
    if ipv6_fields:
        _, scope_id = ipv6_fields
        if scope_id:
            return f"{host}%{scope_id}"
    return str(host)


def reason(error: OSError) -> str:
    """Return the system's message for an error, without any address, because the log line already has that."""
    if error.errno is not None and not isinstance(error, socket.gaierror):
        return os.strerror(error.errno).lower()
    text = error.strerror or str(error) or type(error).__name__
    return text[0].lower() + text[1:]
