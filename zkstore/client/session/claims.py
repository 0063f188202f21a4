"""What a session needs to know of its locks and queue items. `recipes/jobs/` implements it."""

from typing import Protocol


class SessionClaims(Protocol):
    """The locks and queue items of one session, which must not be closed while something works under them."""

    def note_closer(self, closer_id: int) -> None:
        """Note the task or thread that is about to close the client, so that its blocks are not awaited.

        Any thread may call this.
        """

    async def leave_to_thread(self) -> bool:
        """Wait briefly for that work. If it goes on, end the client, let a thread keep the session, and return True."""

    def give_up(self) -> None:
        """Keep no claim for what works under it. Any thread may call this."""
