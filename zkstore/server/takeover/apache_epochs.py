"""Asks Apache's servers for their epochs, without joining them. This needs no session and no four-letter word."""

import secrets
from collections.abc import Awaitable, Callable, Iterable
from struct import Struct
from typing import Final, NamedTuple

import trio

from zkstore.apache import packets
from zkstore.apache.quorum_auth import QuorumAuth
from zkstore.errors import ProtocolError
from zkstore.model.zxid import epoch_of
from zkstore.net import apache_link
from zkstore.net.peers.dialler import Dialler
from zkstore.net.tls import streams
from zkstore.net.tls.certificates import Certificates
from zkstore.protocol import jute
from zkstore.server.config.ensemble_config import EnsembleConfig
from zkstore.server.takeover.participant_state import Place

VOTE: Final = Struct(">iiqqqqi")
"""The start of a vote: its length, the sender's state, the leader, a zxid, the round, the epoch and a version."""

# The sender is LOOKING (0), and names no leader (-1). The length does not count its own 4 bytes.
_EMPTY_VOTE: Final = VOTE.pack(VOTE.size - 4, 0, -1, 0, 0, 0, 1)
_STATES: Final = range(4)  # LOOKING, FOLLOWING, LEADING and OBSERVING
_VOTE_VERSIONS: Final = (1, 2)
_PACKET_START: Final = Struct(">iq")  # a quorum packet's type and zxid
_FIRST_GUEST_ID: Final = 1 << 62
"""No voter has such a high id. So an Apache server ignores this server's vote, but replies with its own vote."""

_NONCE_BYTES: Final = 16
_DIAL_TIMEOUT_S: Final = 1.0
_REPLY_TIMEOUT_S: Final = 5.0


class Answer(NamedTuple):
    """What was found at a port. `trouble` says why the epoch is unknown."""

    is_listening: bool
    epoch: int | None = None
    trouble: str = ""


class EpochReader:
    """Asks Apache's servers for their epochs.

    It uses the certificate and the login with which this server follows, or has followed, Apache's leader.
    """

    def __init__(self, ensemble: EnsembleConfig, certificates: Certificates | None) -> None:
        self._guest_id = _FIRST_GUEST_ID + ensemble.server_id  # Apache keeps one connection for each id.
        self._login = ensemble.login
        self._certificates = certificates

    async def ask_voter(self, election_port: Place) -> Answer:
        """Ask a server for its epoch at its election port. It answers even if it has no leader."""
        return await self._ask(election_port, self._read_vote)

    async def ask_leader(self, quorum_port: Place) -> Answer:
        """Ask a server for its epoch at its quorum port. Only a leader with a quorum answers."""
        return await self._ask(quorum_port, self._read_leader_info)

    async def _ask(self, place: Place, read: Callable[[trio.abc.Stream], Awaitable[int]]) -> Answer:
        try:
            dialled = await Dialler([place], _DIAL_TIMEOUT_S).dial()
        except (OSError, ValueError) as error:
            return Answer(is_listening=False, trouble=str(error))
        stream: trio.abc.Stream = trio.SocketStream(trio.socket.from_stdlib_socket(dialled.socket))
        if self._certificates is not None and self._certificates.dialling_context is not None:
            stream = trio.SSLStream(stream, self._certificates.dialling_context, server_hostname=dialled.host)
        trouble = f"no answer within {_REPLY_TIMEOUT_S:g} s"
        try:
            with trio.move_on_after(_REPLY_TIMEOUT_S):
                return Answer(is_listening=True, epoch=await read(stream))
        except trio.BrokenResourceError as error:
            trouble = apache_link.break_reason(error)
        except ProtocolError as error:
            trouble = str(error)
        finally:
            await streams.discard(stream)
        return Answer(is_listening=True, trouble=trouble)

    async def _read_vote(self, stream: trio.abc.Stream) -> int:
        await stream.send_all(jute.int64(self._guest_id))
        _, state, _, _, _, epoch, version = await self._exchange(stream, _EMPTY_VOTE, VOTE)
        if state not in _STATES or version not in _VOTE_VERSIONS:
            raise ProtocolError("it is not ZooKeeper's election port")
        return epoch

    async def _read_leader_info(self, stream: trio.abc.Stream) -> int:
        request = packets.Packet(packets.OBSERVER_INFO, zxid=0, data=packets.learner_info(self._guest_id))
        kind, zxid = await self._exchange(stream, request.encode(), _PACKET_START)
        if kind != packets.LEADER_INFO:
            raise ProtocolError("it is not ZooKeeper's quorum port")
        return epoch_of(zxid)

    async def _exchange(self, stream: trio.abc.Stream, request: bytes, reply: Struct) -> tuple[int, ...]:
        received = b""
        if self._login is not None:
            received = await apache_link.log_in(stream, QuorumAuth(*self._login, secrets.token_hex(_NONCE_BYTES)))
        await stream.send_all(request)
        while len(received) < reply.size:
            data = await stream.receive_some()
            if not data:
                raise ProtocolError("it closes the connection without an answer")
            received += data
        return reply.unpack_from(received)


async def ask_all(ask: Callable[[Place], Awaitable[Answer]], places: Iterable[Place]) -> dict[Place, Answer]:
    """Call `ask` for all addresses at once. Return the answers by address, wherever a server listens."""
    answers: dict[Place, Answer] = {}

    async def ask_one(place: Place) -> None:
        answer = await ask(place)
        if answer.is_listening:
            answers[place] = answer

    async with trio.open_nursery() as nursery:
        for place in places:
            nursery.start_soon(ask_one, place)
    return answers
