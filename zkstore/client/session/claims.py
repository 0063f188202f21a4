"""What a session needs to know of its locks and queue items. `recipes/jobs/` implements it."""

from typing import Protocol


class SessionClaims(Protocol):
    """The locks and queue items of one session, which must not be closed while something works under them."""

    async def leave_to_thread(self) -> bool:
        """Wait briefly for that work. If it goes on, end the client, let a thread keep the session, and return True."""

    def give_up(self) -> None:
        """Keep no claim for what works under it. Any thread may call this."""
