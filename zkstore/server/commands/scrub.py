"""The admin commands `scrub` and `scrub_status`. They concern one server's files, so they need no leader."""

from __future__ import annotations

from typing import Final

from zkstore.server.commands.operator_commands import Call, Command, Fields


class _Call(Call):
    async def scrub(self, given: Fields) -> Fields:
        """Request a scrub, and return its `number`. The scrub is over when the status's `ended` reaches that number."""
        self.subject = "all files"
        return {"number": self._view.warnings.scrubs.request(), **await self.status(given)}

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
        }


COMMANDS: Final = (
    Command("scrub", _Call, _Call.scrub, operation="scrub", needs_leader=False),
    Command("scrub_status", _Call, _Call.status),
)
