"""The admin commands `scrub`, `compact` and `scrub_status`. They concern one server's files, and need no leader."""

import secrets
from dataclasses import asdict
from typing import Final

from zkstore.server.commands.operator_commands import Call, Command, CommandError, Fields
from zkstore.server.health.scrubs import Compaction


class _Call(Call):
    async def scrub(self, given: Fields) -> Fields:
        """Request a scrub, and return its `number`. The scrub is over when the status's `ended` reaches that number."""
        self.subject = "all files"
        return {"number": self._view.warnings.scrubs.request(), **await self.status(given)}

    async def compact(self, given: Fields) -> Fields:
        """Request a scrub, and a compaction after it. The status's `compaction` has the result."""
        status = self._view.warnings.scrubs
        if status.compaction is not None and not status.compaction.has_ended:
            raise CommandError(409, "another compaction is running; try again when it has ended")
        status.compaction = Compaction(secrets.token_hex(8))
        return await self.scrub(given)

    async def status(self, _: Fields) -> Fields:
        """Return the progress of the scrubs, and the damage that they have found since the server started."""
        status = self._view.warnings.scrubs
        return {
            "begun": status.begun,
            "ended": status.ended,
            "is_requested": status.is_requested,
            "last_time_ms": status.last_ms,
            "failure": status.failure or None,
            "found": dict(status.damage.counts),
            "unrepaired": list(map(str, status.damage.places)),
            "compaction": None if status.compaction is None else asdict(status.compaction),
        }


COMMANDS: Final = (
    Command("scrub", _Call, _Call.scrub, operation="scrub", needs_leader=False),
    Command("compact", _Call, _Call.compact, operation="compact", needs_leader=False),
    Command("scrub_status", _Call, _Call.status),
)
