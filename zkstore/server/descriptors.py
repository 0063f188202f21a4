"""How many files and sockets this process may have open, and how many of them clients may take.

If connections took the last one, no checkpoint and no snapshot could be written, and a server that cannot write stops.
So too many clients would end it for all.
"""

from __future__ import annotations

import resource
from typing import Final, NamedTuple

from zkstore import system

_KEPT: Final = 64
"""For the log, the checkpoint, a snapshot under way and what the interpreter opens now and then; some 20 are usual."""

_HTTP_CONNECTIONS_MIN: Final = 8
_HTTP_CONNECTIONS_MAX: Final = 256

_UNLIMITED: Final = 1 << 20
"""As many as epoll is ever asked about, where the system sets no limit."""


def raise_limit() -> None:
    """Ask for as many as the system allows this process; shells give 1024 where 500,000 are allowed."""
    system.raise_open_files_limit()


def open_count() -> int | None:
    """How many are open; None where the system does not tell."""
    return system.open_files_count()


class HttpBounds(NamedTuple):
    """How many connections each HTTP port may have, and how many sessions the page, which take two descriptors each."""

    admin_connections: int
    metrics_connections: int
    sessions: int


def http_bounds() -> HttpBounds:
    """HTTP's share. Clients cannot take it, so probes are answered however many of them there are."""
    raise_limit()  # The HTTP ports open before the server does.
    return _http_bounds(_limit())


def connections_bound() -> int:
    """How many client connections leave enough descriptors for the rest."""
    limit = _limit()
    http = _http_bounds(limit)
    return max(limit - _KEPT - http.admin_connections - http.metrics_connections - 2 * http.sessions, limit // 2)


def _http_bounds(limit: int) -> HttpBounds:
    """Together an eighth of the limit."""
    most = min(max(limit // 16, _HTTP_CONNECTIONS_MIN), _HTTP_CONNECTIONS_MAX)
    return HttpBounds(most, most // 2, most // 4)


def _limit() -> int:
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return _UNLIMITED if soft == resource.RLIM_INFINITY else min(soft, _UNLIMITED)
