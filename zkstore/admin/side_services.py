"""What runs beside a server in its process: the HTTP ports, the audit log, and a task that measures stalls."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import TYPE_CHECKING, Final

import trio

from zkstore.admin import http_port
from zkstore.configuration.config import Config
from zkstore.server.service import Service
from zkstore.server.view import ServerView
from zkstore.summary import Summary

if TYPE_CHECKING:
    from zkstore.server.audit.log import AuditLog

_LOOK_S: Final = 0.1


@asynccontextmanager
async def opened(
    config: Config, show: http_port.Show = http_port.shows_nothing
) -> AsyncIterator[Callable[[Service], None]]:
    """Run them from before recovery until the server has ended.

    Call what it yields once the server exists. Raises ConfigError.
    """
    began_s = trio.current_time()
    with _audit_log(config) as audit:
        async with (
            http_port.opened(config, show) as tell_port,
            _metrics_port(config) as tell_scraped_port,
            trio.open_nursery() as nursery,
        ):

            def tell_of(service: Service) -> None:
                """Connect them to the server, which has recovered and is about to serve."""
                service.view.recovery_ms.add((trio.current_time() - began_s) * 1000)
                if audit is not None:
                    audit.begin(service.replica)
                nursery.start_soon(_look_for_stalls, service.view.stalls_ms)
                tell_port(service)
                tell_scraped_port(service.view)

            yield tell_of
            nursery.cancel_scope.cancel()


@contextmanager
def _audit_log(config: Config) -> Iterator[AuditLog | None]:
    if config.audit_enabled:
        # Few servers keep one, and the others need not wait for its code.
        from zkstore.server.audit import log

        with log.opened(config) as audit:
            yield audit
    else:
        yield None


@asynccontextmanager
async def _metrics_port(config: Config) -> AsyncIterator[Callable[[ServerView], None]]:
    if config.metrics_enabled or config.metrics_port is not None or config.metrics_secure_port is not None:
        # A server without this port starts sooner without its code.
        from zkstore.admin.metrics import port

        async with port.opened(config, http_port.names(config)) as tell_of:
            yield tell_of
    else:
        yield lambda _: None


async def _look_for_stalls(stalls_ms: Summary) -> None:
    """Measure how late a timer fires: anything that blocks the loop delays it."""
    while True:
        due_s = trio.current_time() + _LOOK_S
        await trio.sleep_until(due_s)
        stalls_ms.add(max(0.0, trio.current_time() - due_s) * 1000)
