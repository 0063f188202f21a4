"""Telling the service manager how the server is: systemd's notification protocol, for units of `Type=notify`.

Source: sd_notify(3), sd_watchdog_enabled(3). One datagram of KEY=value lines to the Unix socket that NOTIFY_SOCKET
names; an address that starts with "@" is in Linux's abstract namespace. A unit with WatchdogSec= ends a service that
does not say often enough that it is alive.
"""

from __future__ import annotations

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
"""The environment variable that names the socket; unset where nobody listens."""

_WATCHDOG_US: Final = "WATCHDOG_USEC"
_WATCHDOG_PID: Final = "WATCHDOG_PID"

_READY: Final = "READY=1"
_STOPPING: Final = "STOPPING=1"

_EXTEND_EVERY_S: Final = 10.0
_EXTENSION_US: Final = 60_000_000
_FAREWELL_S: Final = 1.0


class ServiceManager:
    """The service manager that started this server, as the environment names it.

    A thread of its own speaks to it: it can wait where the manager is behind with reading, and it goes on while the
    server recovers or ends and no loop turns. As long as it sees the process work then, it asks for more time than the
    unit grants (TimeoutStartSec=, TimeoutStopSec=): a server that is killed in a long start begins again from nothing.
    """

    def __init__(self, environ: Mapping[str, str]) -> None:
        self._address = environ.get(NOTIFY_SOCKET) or None
        is_meant = environ.get(_WATCHDOG_PID, str(os.getpid())) == str(os.getpid())
        microseconds = environ.get(_WATCHDOG_US, "")
        self._patience_s = int(microseconds) / 1e6 if is_meant and microseconds.isdecimal() else 0.0
        self._letters: SimpleQueue[tuple[str, ...]] = SimpleQueue()
        self._thread: Thread | None = None
        if self._address is not None:
            self._thread = Thread(target=self._talk, args=(self._address,), name="service manager", daemon=True)
            self._thread.start()

    def ready(self, status: str) -> None:
        """The server serves; `status` is one line for people, as `systemctl status` shows it."""
        self._say(_READY, f"STATUS={status}")

    def status(self, status: str) -> None:
        """Replace the line that `systemctl status` shows."""
        self._say(f"STATUS={status}")

    def stopping(self) -> None:
        """An orderly stop has begun."""
        self._say(_STOPPING)

    async def reassure(self) -> None:
        """Ping the watchdog twice in each of its periods, as long as the server's loop turns; do nothing if there is
        none.
        """
        while self._address is not None and self._patience_s:
            self._say("WATCHDOG=1")
            await trio.sleep(self._patience_s / 2)

    def close(self) -> None:
        """Stop talking. What was said before is still sent, unless the manager does not read it."""
        if self._thread is not None:
            self._letters.put(())
            self._thread.join(_FAREWELL_S)

    def _say(self, *lines: str) -> None:
        if self._address is not None:
            self._letters.put(lines)

    def _talk(self, address: str) -> None:
        """Never fails: a server does not stop serving because its manager does not listen."""
        work = _work_done()
        is_busy = True  # By what the manager was told, so that no extension overtakes the news of a stop.
        while True:
            try:
                lines = self._letters.get(timeout=_EXTEND_EVERY_S)
            except Empty:
                before, work = work, _work_done()
                if not is_busy or work == before:
                    continue
                lines = (f"EXTEND_TIMEOUT_USEC={_EXTENSION_US}",)
            if not lines:
                return
            if lines[0] in (_READY, _STOPPING):
                is_busy = lines[0] == _STOPPING
            text = "\n".join(" ".join(line.split("\n")) for line in lines)
            try:
                with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
                    sender.sendto(text.encode(), "\0" + address[1:] if address.startswith("@") else address)
            except OSError as error:
                logger.warning("cannot tell the service manager %s at %s: %s", lines[0], address, error)


def _work_done() -> tuple[int, ...]:
    """What grows while this process works or waits for its disk, and not while it hangs."""
    usage = resource.getrusage(resource.RUSAGE_SELF)
    hundredths = int((usage.ru_utime + usage.ru_stime) * 100)
    return hundredths, usage.ru_majflt, usage.ru_inblock, usage.ru_oublock
