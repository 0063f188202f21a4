"""The peer port: everything that servers of one ensemble say to each other, on one TCP port for each server.

    gossip   Every server dials every other one, keeps that connection, and sends its votes there; the newest takes the
             place of an older one that has not gone out. A server that cannot be dialled gets them on the connection
             that it has dialled itself.
    links    Dialled by a learner, when agreement asks for it, to its leader.

Both begin with a `Hello` and an `Answer` (`frames`), which name the two servers, and in an ensemble with a secret go on
with proofs of it (`proof`); votes and Joins in another server's name are not believed. Apache's servers are not spoken
to, so the election port of a server line is left unused: the quorum port serves both.

Like the client port this is a loop over a poller of its own. It runs by itself (`run`), or as a source in
the client port's loop: a proposal then leaves in the turn in which its request came, and no task of trio's has to be
woken for it, which costs more than all the rest of a small message.

What a peer sends never raises anything here: the connection is closed with one line in the log, all others go on.
"""

from __future__ import annotations

import logging
import random
import socket
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass
from typing import Final, Protocol

import trio

from zkstore import failpoints, limits, system
from zkstore.clock import monotonic_ms
from zkstore.errors import ProtocolError
from zkstore.net.acceptor import Acceptor
from zkstore.net.certificates import Certificates
from zkstore.net.listeners import Encryption, Listener
from zkstore.net.peers.calls import Calls
from zkstore.net.peers.connection import ConnectionStage, PeerConnection, PeerGoneError, tune
from zkstore.net.peers.dials import Address, Connect, Dialled, connect
from zkstore.net.peers.frames import GOSSIP, LINK
from zkstore.net.peers.gossip import Gossiper
from zkstore.net.peers.greeting import Greeting, check_sender
from zkstore.net.peers.introduction import Answering
from zkstore.net.peers.log import PeerLog
from zkstore.net.peers.proof import EnsembleSecret
from zkstore.wire import message_codec
from zkstore.wire.messages import LinkMessage, Vote
from zkstore.wire.versions import ABLE, Ability

logger = logging.getLogger(__name__)

_SWEEP_S: Final = 0.1
_DRAIN_S: Final = 1.0  # how long the last messages may take
_GOSSIP_SILENCE_SHARE: Final = 3  # elections must not wait as long for a connection as a link may
_EVENTS_PER_TURN: Final = 256
_GREETING: Final = ConnectionStage.GREETING  # Python 3.11 is slow to find an enum's members.


@dataclass(frozen=True, slots=True)
class PeerLinksSettings:
    """`dials_tls` and what the listeners speak may differ while an ensemble changes to TLS, server by server.

    `secret`: what servers prove themselves by; None admits any caller that claims to be one. `ability`: the versions
    that this server speaks.
    """

    server_id: int
    dials_tls: bool = False
    secret: EnsembleSecret | None = None
    ability: Ability = ABLE
    handshake_timeout_ms: int = limits.PEER_HANDSHAKE_TIMEOUT_MS
    silence_timeout_ms: int = limits.PEER_SILENCE_TIMEOUT_MS


class PeerEvents(Protocol):
    """What is reported, always out of `PeerLinks.turn`. Every method of `PeerLinks` may be called from within."""

    def heard(self, vote: Vote) -> None:
        """A vote has arrived; its sender has been checked."""

    def dialled(self, link: int, server_id: int) -> None:
        """A link that was asked for stands, and leads to that server."""

    def accepted(self, link: int, server_id: int) -> None:
        """That server has opened a link; the number is positive and new."""

    def received(self, link: int, message: LinkMessage) -> None:
        """The next message on a link."""

    def broke(self, link: int) -> None:
        """A link is gone, or never came to be; nothing more is heard of it."""


class PeerLinks:
    """The connections of one server with the others of its ensemble.

    Attributes:
        greeting: decides which servers are admitted; the owner sets there which ensemble this is, and which guests may
            come.
    """

    def __init__(
        self,
        settings: PeerLinksSettings,
        listeners: Sequence[Listener],
        events: PeerEvents,
        *,
        certificates: Certificates | None = None,
        connect: Connect = connect,
        chance: random.Random | None = None,
    ) -> None:
        self._settings = settings
        self._events = events
        self._log = PeerLog(logger)
        self._reactor = Reactor()
        self._calls = Calls(lambda: self._gossip, self._log, certificates, dials_tls=settings.dials_tls)
        poller = self._reactor.poller
        poller.register(self._calls.arrivals.descriptor, system.READABLE)
        self._door = Acceptor(
            poller, "this server cannot accept connections from other servers", lambda: failpoints.hit("peer.accept")
        )
        self._door.listen_on(listeners)
        self._strangers = Strangers()
        self._links: dict[int, PeerConnection | None] = {}  # None while it is dialled
        self._last_accepted = 0
        self._unflushed: set[PeerConnection] = set()
        self._nursery: trio.Nursery | None = None
        self._gossip = Gossiper(
            settings.server_id,
            connect,
            chance or random.Random(),
            dial=self._calls.dial,
            arrive=lambda server_id, dialled: self._calls.arrivals.put(server_id, None, dialled),
            queued=self._unflushed.add,
        )
        self.greeting = Greeting(settings.server_id, self._gossip.is_member, settings.secret, settings.ability)

    @property
    def listeners(self) -> list[Listener]:
        """Where calls are taken."""
        return self._door.listeners

    def listen_on(self, listeners: Sequence[Listener]) -> None:
        """Take calls at these alone; open connections stay."""
        self._door.listen_on(listeners)

    # --- what agreement asks for ------------------------------------------------------------------

    def set_members(self, members: Mapping[int, Sequence[Address]]) -> None:
        """The servers of the ensemble and where they are dialled; this server's own entry does not matter.

        Connections with former members stay until `zab` closes them. Members that moved are dialled at the new address.
        """
        self._gossip.set_members(members)

    def gossip(self, to: int, vote: Vote) -> None:
        """Tell a server, now or when it is reached; until then a newer vote takes this one's place."""
        self._gossip.tell(to, vote)

    def dial(self, link: int, server_id: int) -> None:
        """Open a link; `dialled` or `broke` follows. The number is the caller's, and negative."""
        assert link < 0 and link not in self._links, "links that are dialled have new, negative numbers"
        assert self._nursery is not None, "nobody runs this"
        self._links[link] = None
        self._nursery.start_soon(self._calls.dial_link, link, server_id)

    def send(self, link: int, message: LinkMessage) -> None:
        """Queue a message; it leaves with the next `flush`. On a link that is gone nothing happens."""
        connection = self._links.get(link)
        if connection is not None:
            connection.queue(message)
            self._unflushed.add(connection)

    def hang_up(self, link: int, reason: str) -> None:
        """Close a link when what was sent on it has gone out; nothing more is reported of it."""
        connection = self._links.pop(link, None)
        if connection is not None:
            self._log.hung_up(connection, reason)
            connection.link = None
            if connection.stage is ConnectionStage.OPEN:
                self._end(connection)
            else:
                self._drop(connection, None)

    def shun(self, server_ids: Collection[int]) -> None:
        """Have nothing to do with these servers from now on, and with all others again: for drills of a partition."""
        self._calls.shunned = frozenset(server_ids)
        for connection in self._reactor:
            if connection.server_id in self._calls.shunned:
                self._drop(connection, "this server was told to refuse connections with that server")

    def reaches(self, server_id: int) -> bool:
        """Whether there is a connection with that server on which votes can be told."""
        return self._gossip.reaches(server_id)

    @property
    def elders(self) -> Set[int]:
        """Members that are of an ensemble already, and can be reached, whether they let this server in or not."""
        return {one for one in self.greeting.elders if self.reaches(one) or one not in self._calls.reach.missing}

    def flush(self) -> None:
        """Send what was queued: once for all that a turn has brought. `turn` does it, too."""
        while self._unflushed:
            self._flush(self._unflushed.pop())

    def is_open(self, link: int) -> bool:
        """Whether it stands, or is being dialled, and has not been hung up."""
        return link in self._links

    # --- the pace ---------------------------------------------------------------------------------

    def room(self, link: int) -> int:
        """How many more bytes may well be queued; 0 if enough wait already, or the link is gone."""
        connection = self._links.get(link)
        return 0 if connection is None else max(0, limits.PEER_BULK_BYTES - connection.unsent_bytes)

    async def wait_for_room(self, link: int) -> bool:
        """Returns when there is room; False if the link is gone."""
        while (connection := self._links.get(link)) is not None and not self.room(link):
            connection.has_room = connection.has_room or trio.Event()
            await connection.has_room.wait()
        return connection is not None

    def pause(self, link: int, is_paused: bool) -> None:
        """Stop or go on receiving: the disk has more to write than it can.

        Nothing arrives meanwhile, no heartbeat either, and the sender's queue fills up.
        """
        connection = self._links.get(link)
        if connection is not None:
            connection.is_paused = is_paused
            self._flush(connection)

    # --- running ----------------------------------------------------------------------------------

    @property
    def descriptor(self) -> int:
        """Readable when `turn` has something to do."""
        return self._reactor.poller.fileno()

    async def run(
        self, *, has_own_loop: bool = True, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Keep connections until cancelled. If it runs without a loop of its own, the owner calls `turn`."""
        async with trio.open_nursery() as nursery:
            self._nursery = self._calls.nursery = nursery
            self._gossip.start(nursery)
            nursery.start_soon(self._sweep)
            task_status.started()
            while has_own_loop:
                await trio.lowlevel.wait_readable(self.descriptor)
                self.turn()

    def turn(self) -> bool:
        """Do all that can be done now; False if there was nothing."""
        events = self._reactor.poller.poll(0, _EVENTS_PER_TURN)
        for descriptor, event in events:
            connection = self._reactor.connections.get(descriptor)
            if connection is not None:
                if event & ~system.WRITABLE:
                    self._receive(connection)
                self._flush(connection)
            elif descriptor == self._calls.arrivals.descriptor:
                for arrival in self._calls.arrivals.take():
                    self._take_in(*arrival)
            elif descriptor in self._door:
                for accepted, address, encryption in self._door.accept(descriptor, monotonic_ms()):
                    self._accept(accepted, (address[0], address[1]), encryption)
        self.flush()
        return bool(events)

    async def finish(self) -> None:
        """Take no more calls, let last words go out and close all, within a second. `run` must go on meanwhile."""
        self._door.close()
        self._gossip.stop()
        for connection in self._reactor:
            connection.link = None
            self._end(connection)
        self._links.clear()
        with trio.move_on_after(_DRAIN_S):
            while self._reactor:
                await trio.sleep(_DRAIN_S / 100)

    def close(self) -> None:
        """Close everything at once, when `run` has ended; what is unsent is lost, and nothing is reported."""
        self._links.clear()
        self._door.close()
        self._calls.arrivals.close()
        self._reactor.close()

    async def _sweep(self) -> None:
        """Close the connections whose deadline has passed."""
        while True:
            await trio.sleep(_SWEEP_S)
            self._door.tick(monotonic_ms())
            for connection in self._reactor.overdue(trio.current_time()):
                what = "introduction" if connection.stage is _GREETING else "first message"
                connection.fail(f"no {what} within {self._settings.handshake_timeout_ms} ms")

    # --- dialling ---------------------------------------------------------------------------------

    def _take_in(self, server_id: int, link: int | None, dialled: Dialled | None) -> None:
        """Take the result of a dial: a connection, or None if it failed."""
        if dialled is None:
            assert link is not None, "gossip dials again by itself"
            if link in self._links:
                del self._links[link]
                self._events.broke(link)
            return
        if not (self._gossip.is_member(server_id) if link is None else link in self._links):  # Given up meanwhile.
            dialled.socket.close()
            return
        connection = self._calls.outgoing(dialled, server_id, link, self.greeting)
        if link is not None:
            self._links[link] = connection
        self._register(connection)
        try:
            connection.start()
        except ProtocolError as error:  # TLS that has nothing to offer, by its settings or the system's.
            connection.fail(str(error))
        self._flush(connection)

    # --- being dialled ----------------------------------------------------------------------------

    def _accept(self, accepted: socket.socket, where: Address, encryption: Encryption) -> None:
        connection = self._calls.incoming(accepted, where, encryption, self.greeting)
        self._register(connection)
        in_the_way = self._strangers.admit(connection)
        if in_the_way is not None:
            self._drop(in_the_way, f"{limits.PEER_STRANGERS_MAX} connections have not introduced themselves")

    def _register(self, connection: PeerConnection) -> None:
        silence_ms = self._settings.silence_timeout_ms
        tune(connection.socket, silence_ms if connection.link is not None else silence_ms // _GOSSIP_SILENCE_SHARE)
        connection.deadline_s = self._deadline_s()
        self._reactor.add(connection)

    def _deadline_s(self) -> float:
        return trio.current_time() + self._settings.handshake_timeout_ms / 1000

    # --- receiving --------------------------------------------------------------------------------

    def _receive(self, connection: PeerConnection) -> None:
        try:
            for body in connection.receive():
                self._take(connection, body)
                if connection.is_over:
                    return
        except PeerGoneError as gone:
            self._drop(connection, None if self._log.takes_as_usual(connection, str(gone)) else str(gone))
        except ProtocolError as error:
            connection.flush()  # TLS may have to say why,
            connection.discard()  # and what is unread at the close would make a reset of it.
            self._drop(connection, connection.reason or str(error))

    def _take(self, connection: PeerConnection, body: bytes) -> None:
        """One message. Raises ProtocolError."""
        if connection.stage is _GREETING:
            if isinstance(connection.introduction, Answering):
                self._answer(connection, connection.introduction, body)
            elif connection.introduction is not None:
                self._calls.reach.reached(connection.server_id)
                reply = connection.introduction.take(body)
                if reply is None:
                    self._opened(connection)
                else:
                    connection.outbox.put(reply)
            return
        message = message_codec.decode(body)
        check_sender(message, connection.purpose, connection.server_id)
        if isinstance(message, Vote):
            connection.count_vote(trio.current_time())
            self._events.heard(message)
        elif connection.link is not None:
            connection.deadline_s = None
            self._events.received(connection.link, message)

    def _answer(self, connection: PeerConnection, introduction: Answering, body: bytes) -> None:
        failpoints.hit("peer.hello")
        reply, hello, refusal = introduction.take(body)
        if hello is not None and hello.sender in self._calls.shunned:
            self._drop(connection, None)
            return
        connection.outbox.put(reply)
        if refusal:
            self._log.complain_of(connection, refusal)
            self._end(connection)
        if hello is None:
            return
        connection.server_id, connection.purpose = hello.sender, hello.purpose
        self._gossip.welcome(hello.sender, hello.addresses, connection.host)
        if hello.purpose == LINK:
            for link, other in list(self._links.items()):
                if other is not None and link > 0 and other.server_id == hello.sender:
                    self._drop(other, "it has opened a new one")
            self._last_accepted += 1
            connection.link = self._last_accepted
            self._links[connection.link] = connection
        self._opened(connection)

    def _opened(self, connection: PeerConnection) -> None:
        failpoints.hit("peer.opened")
        if connection.introduction is not None and connection.introduction.remark:
            self._log.complain(connection.introduction.remark)
        connection.stage, connection.introduction = ConnectionStage.OPEN, None
        connection.deadline_s = None
        self._strangers.forget(connection)
        link = connection.link
        if link is None:
            connection.reader.message_bytes_max = limits.PEER_VOTE_BYTES_MAX
            replaced = self._gossip.opened(connection)
            if replaced is not None:
                if not connection.is_dialled:
                    self._log.replaced(replaced, connection)
                self._drop(replaced, None)
            return
        connection.reader.message_bytes_max = limits.PEER_MESSAGE_BYTES_MAX
        if connection.is_dialled:
            self._events.dialled(link, connection.server_id)
        else:
            connection.deadline_s = self._deadline_s()
            self._events.accepted(link, connection.server_id)

    # --- sending and ending -----------------------------------------------------------------------

    def _flush(self, connection: PeerConnection) -> None:
        if connection.socket.fileno() < 0:
            return
        self._reactor.flush(connection)
        if connection.purpose == GOSSIP and connection.stage is ConnectionStage.OPEN:
            self._gossip.go_on(connection.server_id)

    def _end(self, connection: PeerConnection) -> None:
        """End a connection; what is still to be sent gets a moment to leave."""
        connection.end(trio.current_time() + _DRAIN_S)
        self._unflushed.add(connection)

    def _drop(self, connection: PeerConnection, reason: str | None) -> None:
        """Close now, and report it; None for a reason that need not be told."""
        if not self._reactor.remove(connection):
            return
        self._strangers.forget(connection)
        if reason is not None and connection.stage is not ConnectionStage.ENDING:
            self._log.complain_of(connection, reason)
        link, connection.link = connection.link, None
        if connection.purpose == GOSSIP:
            self._gossip.ended(connection)
        elif link is not None and self._links.pop(link, None) is not None:
            self._events.broke(link)


class Reactor:
    """All connections of the peer port behind one poller. They may be removed while you iterate over them.

    Attributes:
        poller: the owner may add descriptors of its own.
        connections: by their descriptors.
    """

    def __init__(self) -> None:
        self.poller = system.new_poller()
        self.connections: dict[int, PeerConnection] = {}

    def __iter__(self) -> Iterator[PeerConnection]:
        return iter(list(self.connections.values()))

    def __len__(self) -> int:
        return len(self.connections)

    def add(self, connection: PeerConnection) -> None:
        """Register a connection for the events in its `interest`."""
        self.connections[connection.socket.fileno()] = connection
        self.poller.register(connection.socket.fileno(), connection.interest)

    def flush(self, connection: PeerConnection) -> None:
        """Send what the system takes, update the events to wait for, and wake a task that waits for room."""
        wanted = connection.flush()
        if wanted != connection.interest:
            connection.interest = wanted
            self.poller.modify(connection.socket.fileno(), wanted)
        if connection.has_room is not None and connection.unsent_bytes < limits.PEER_BULK_BYTES:
            connection.has_room.set()
            connection.has_room = None

    def overdue(self, now_s: float) -> list[PeerConnection]:
        """The connections whose deadline has passed; each is returned once."""
        late = [each for each in self if each.deadline_s is not None and now_s >= each.deadline_s]
        for connection in late:
            connection.deadline_s = None
        return late

    def remove(self, connection: PeerConnection) -> bool:
        """Close a connection now, and wake a task that waits for room. False if it was closed before."""
        descriptor = connection.socket.fileno()
        if descriptor < 0:
            return False
        self.poller.unregister(descriptor)
        connection.socket.close()
        del self.connections[descriptor]
        if connection.has_room is not None:
            connection.has_room.set()
        return True

    def close(self) -> None:
        """Close everything."""
        for connection in self:
            connection.socket.close()
        self.connections.clear()
        self.poller.close()


class Strangers:
    """Accepted connections that have not yet proved who they are, oldest first. Their number is limited."""

    def __init__(self) -> None:
        self._waiting: dict[PeerConnection, None] = {}

    def admit(self, stranger: PeerConnection) -> PeerConnection | None:
        """Count a connection. If there are too many, return the oldest one of the host that has most."""
        self._waiting[stranger] = None
        if len(self._waiting) <= limits.PEER_STRANGERS_MAX:
            return None
        [(host, _)] = Counter(each.host for each in self._waiting).most_common(1)
        return next(each for each in self._waiting if each.host == host)

    def forget(self, stranger: PeerConnection) -> None:
        """Stop counting a connection that has proved who it is, or has ended."""
        self._waiting.pop(stranger, None)
