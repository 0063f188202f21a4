"""Reports the server's state to systemd, for units of `Type=notify`.

Source: sd_notify(3), sd_watchdog_enabled(3). Each message is a datagram of KEY=value lines, sent to the Unix socket in
NOTIFY_SOCKET. An address that starts with "@" is in Linux's abstract namespace. With WatchdogSec=, systemd kills a
service that does not ping it often enough.
"""

import logging
import os
import resource
import socket
from collections.abc import Mapping
from queue import Empty, SimpleQueue
from threading import Thread
from typing import Final

import trio

logger = logging.getLogger(__name__)

NOTIFY_SOCKET: Final = "NOTIFY_SOCKET"
"""The environment variable that names the socket. It is unset if there is no service manager."""

_WATCHDOG_US: Final = "WATCHDOG_USEC"
_WATCHDOG_PID: Final = "WATCHDOG_PID"

_READY: Final = "READY=1"
_STOPPING: Final = "STOPPING=1"

_EXTEND_EVERY_S: Final = 10.0
_EXTENSION_US: Final = 60_000_000
_CLOSE_TIMEOUT_S: Final = 1.0


class ServiceManager:
    """A client of the service manager that started this server.

    A separate thread sends the messages, for two reasons. Sending can block if the manager is slow to read. And a
    thread keeps running during recovery and shutdown, when the event loop does not. During those phases the thread
    extends the unit's timeouts (TimeoutStartSec=, TimeoutStopSec=) as long as the process makes progress, because a
    server that is killed during a long recovery has to start over.
    """

    def __init__(self, environ: Mapping[str, str]) -> None:
        self._address = environ.get(NOTIFY_SOCKET) or None
        is_for_this_process = environ.get(_WATCHDOG_PID, str(os.getpid())) == str(os.getpid())
        microseconds = environ.get(_WATCHDOG_US, "")
        self._watchdog_s = int(microseconds) / 1e6 if is_for_this_process and microseconds.isdecimal() else 0.0
        self._messages: SimpleQueue[tuple[str, ...]] = SimpleQueue()
        self._thread: Thread | None = None
        if self._address is not None:
            self._thread = Thread(target=self._send_loop, args=(self._address,), name="service manager", daemon=True)
            self._thread.start()

    def ready(self, status: str) -> None:
        """Report that the server is ready. `status` is the line that `systemctl status` shows."""
        self._enqueue(_READY, f"STATUS={status}")

    def status(self, status: str) -> None:
        """Replace the line that `systemctl status` shows."""
        self._enqueue(f"STATUS={status}")

    def stopping(self) -> None:
        """Report that a graceful shutdown has begun."""
        self._enqueue(_STOPPING)

    async def ping_watchdog(self) -> None:
        """Ping the watchdog, if there is one, twice per period for as long as the event loop runs."""
        while self._address is not None and self._watchdog_s:
            self._enqueue("WATCHDOG=1")
            await trio.sleep(self._watchdog_s / 2)

    def close(self) -> None:
        """Stop the thread. Queued messages are still sent, unless the manager does not read them."""
        if self._thread is not None:
            self._messages.put(())  # An empty message ends the thread.
            self._thread.join(_CLOSE_TIMEOUT_S)

    def _enqueue(self, *lines: str) -> None:
        if self._address is not None:
            self._messages.put(lines)

    def _send_loop(self, address: str) -> None:
        """Send queued messages. Errors are only logged: the server keeps serving if its manager does not listen."""
        work = _work_done()
        # True during startup and shutdown. It changes when a message is sent, not when it is queued, so that no
        # extension of the stop timeout is sent before STOPPING=1.
        is_busy = True
        while True:
            try:
                lines = self._messages.get(timeout=_EXTEND_EVERY_S)
            except Empty:
                before, work = work, _work_done()
                if not is_busy or work == before:
                    continue
                lines = (f"EXTEND_TIMEOUT_USEC={_EXTENSION_US}",)
            if not lines:
                return

            if lines[0] in (_READY, _STOPPING):
                is_busy = lines[0] == _STOPPING
            # A newline within a value would begin another KEY=value line.
            text = "\n".join(" ".join(line.split("\n")) for line in lines)
            try:
                with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
                    sender.sendto(text.encode(), "\0" + address[1:] if address.startswith("@") else address)
            except OSError as error:
                logger.warning("cannot send %s to the service manager at %s: %s", lines[0], address, error)


def _work_done() -> tuple[int, ...]:
    """Return counters that grow while this process uses the CPU or the disk, but not while it hangs."""
    usage = resource.getrusage(resource.RUSAGE_SELF)
    hundredths = int((usage.ru_utime + usage.ru_stime) * 100)
    return hundredths, usage.ru_majflt, usage.ru_inblock, usage.ru_oublock
