"""The file `last-hosts` in a data directory. It lets a member find the other members if DNS is down at its start.

    zk2.example 10.0.0.2 10.0.0.1

A line has a host name, one of that host's last good addresses, and the local address from which this machine reached
it. A line is used only if that local address is still the same, because a copy of the directory on another machine must
not dial the original's peers.
"""

import logging
import math
import socket
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from zkstore.common.alarm import Alarm
from zkstore.consensus.wildcard_hosts import is_routable
from zkstore.errors import StorageError
from zkstore.net.resolver import RESOLVER, socket_address
from zkstore.storage.durable_files import replace_file

logger = logging.getLogger(__name__)

NAME: Final = "last-hosts"


def load(data_dir: Path) -> None:
    """Give the stored addresses to the resolver. An unreadable file or line is skipped."""
    answers: dict[str, list[str]] = {}
    with suppress(OSError):
        for line in (data_dir / NAME).read_text(encoding="utf-8", errors="replace").splitlines():
            match line.split():
                case [host, ip, source] if _source_for(ip) == source:
                    answers.setdefault(host, []).append(ip)
    RESOLVER.restore(answers)


async def keep_current(data_dir: Path) -> None:
    """Store the resolver's addresses whenever they change, until cancelled. The directory must be locked."""
    stored: dict[str, list[str]] = {}
    alarm = Alarm()
    with RESOLVER.subscribed(alarm.wake):
        while True:
            answers = {host: sorted(ips) for host, ips in RESOLVER.answers().items() if any(map(is_routable, ips))}
            if answers != stored:
                stored = answers
                await trio.to_thread.run_sync(_write, data_dir / NAME, answers, abandon_on_cancel=True)
            await alarm.sleep_until(math.inf)


def _write(path: Path, answers: Mapping[str, Sequence[str]]) -> None:
    names = sorted(host for host in answers if host.split() == [host])  # A name with whitespace would break its line.
    lines = [f"{host} {ip} {source}\n" for host in names for ip in answers[host] if (source := _source_for(ip))]
    try:
        replace_file(path, "".join(lines).encode())
    except (OSError, StorageError) as error:
        logger.warning("the other servers' addresses are not saved, so the next start needs a name server. %s", error)


def _source_for(ip: str) -> str:
    """Return the address from which this machine would reach `ip`, or "". This sends no packet."""
    try:
        family, where = socket_address(ip, 1)  # Any port will do: connecting a UDP socket only picks the route.
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.connect(where)
            return str(probe.getsockname()[0])
    except OSError:
        return ""
