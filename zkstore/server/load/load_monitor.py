"""Drives a replica's accounting of load (`replica.load`) from the server's clock, and logs slow requests."""

import logging
import time
from typing import Final

from zkstore.model.escaping import escape_line
from zkstore.model.integers import hex_text
from zkstore.replica.load.slow_log import CAUSES, SlowRequest
from zkstore.replica.replica import Replica
from zkstore.server.config.config import Config

logger = logging.getLogger(__name__)

LINE_EVERY_MS: Final = 10_000
"""The minimum time between two log lines about slow requests with the same cause."""


class LoadMonitor:
    """Switches on one replica's slow log. The server calls `tick` at least every 100 ms, unless it is idle."""

    def __init__(self, replica: Replica, config: Config) -> None:
        self._replica = replica
        self._cpu_s = time.process_time()
        self._quiet_until_ms = dict.fromkeys(CAUSES, 0)
        replica.load.slow.enable(config.slow_request_ms, has_peers=config.ensemble is not None)

    def tick(self) -> None:
        """Run the periodic work."""
        replica = self._replica
        before_s = self._cpu_s
        self._cpu_s = time.process_time()
        for entry in replica.load.tick(replica.role.outstanding_count, self._cpu_s - before_s):
            if replica.now_ms >= self._quiet_until_ms[entry.cause]:
                self._quiet_until_ms[entry.cause] = replica.now_ms + LINE_EVERY_MS
                logger.info("slow request: %s; `zkstore top --slow` lists more", _text(entry))


def _text(entry: SlowRequest) -> str:
    client = entry.client
    what = f"{entry.operation} {entry.path.decode('utf-8', 'replace')}".rstrip()
    who = ", ".join(filter(None, (f"session {hex_text(client.session_id)}", client.identity)))
    waits = ", ".join(f"{cause} {ms} ms" for cause, ms in zip(CAUSES, entry.waits_ms, strict=True) if ms)
    return escape_line(
        f"{entry.duration_ms} ms ({waits}) for {what}, {entry.size} bytes, from {client.host}:{client.port} ({who})"
    )
