"""What a session needs to know of its locks and queue items. `recipes/jobs/` implements it."""

from typing import Protocol

from zkstore.protocol.records import ConnectRequest


class SessionClaims(Protocol):
    """The locks and queue items of one session, which must not be closed while something works under them."""

    async def outlast_client(self) -> bool:
        """Wait briefly for cancelled blocks to end. Return whether something still works under a claim."""

    def resume_if_needed(self, handshake: ConnectRequest) -> None:
        """If something works under a claim, let a thread continue the session. The caller must not use it again."""

    async def wait_resumed(self) -> None:
        """If a thread has resumed the session, wait briefly until it has deleted the other ephemeral znodes."""

    def give_up(self) -> None:
        """Keep no claim for what works under it. Any thread may call this."""


async def is_left_to(claims: SessionClaims | None, handshake: ConnectRequest) -> bool:
    """Ask this before closing a session that its client no longer uses. If True, a thread has taken it over."""
    if claims is None:
        return False
    try:
        return await claims.outlast_client()
    finally:
        claims.resume_if_needed(handshake)
