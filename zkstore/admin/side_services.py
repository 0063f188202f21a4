"""The services that run alongside a server: the HTTP ports and the audit log."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import TYPE_CHECKING

import trio

from zkstore.admin import http_port
from zkstore.server.config.config import Config
from zkstore.server.service import Service
from zkstore.server.view import ServerView

if TYPE_CHECKING:
    from zkstore.server.audit.log import AuditLog


@asynccontextmanager
async def opened(
    config: Config, show: http_port.Show = http_port.shows_nothing
) -> AsyncIterator[Callable[[Service], None]]:
    """Run the side services from before recovery until the server has stopped. Raises ConfigError.

    Yields a callback, to be called with the service once it has recovered.
    """
    began_s = trio.current_time()
    with _audit_log(config) as audit:
        async with (
            http_port.opened(config, show) as attach_admin_port,
            _metrics_port(config) as attach_metrics_port,
        ):

            def attach(service: Service) -> None:
                """Connect the side services to the server, which has recovered and is about to serve."""
                service.view.recovery_ms.add((trio.current_time() - began_s) * 1000)
                if audit is not None:
                    audit.begin(service.replica)
                attach_admin_port(service)
                attach_metrics_port(service.view)

            yield attach


@contextmanager
def _audit_log(config: Config) -> Iterator[AuditLog | None]:
    if config.audit_enabled:
        # Imported lazily, because few servers keep an audit log.
        from zkstore.server.audit import log

        with log.opened(config) as audit:
            yield audit
    else:
        yield None


@asynccontextmanager
async def _metrics_port(config: Config) -> AsyncIterator[Callable[[ServerView], None]]:
    if config.metrics_enabled or config.metrics_port is not None or config.metrics_secure_port is not None:
        # Imported lazily, so that a server without this port starts faster.
        from zkstore.admin.metrics import port

        async with port.opened(config, http_port.names(config)) as attach:
            yield attach
    else:
        yield lambda _: None
