"""The client port: one reactor that serves all clients of one server.

One trio task owns an epoll descriptor of its own and awaits it as a whole; then it receives, hands bytes to the
conversations, and sends, for every socket that is ready, in one plain loop. Measured on 2 cores with 100-byte reads:
a trio task per connection serves 27,000 requests/s at 100 connections and 15,000 at 1,000; this loop serves 78,000 to
104,000, and over 450,000 where clients pipeline.

While requests keep coming, the loop does not go back to trio after each of them, which would cost some 50 us: it
waits in its own epoll for a millisecond, a few while the disk is writing, and lets trio's other tasks run every few.

Connections are served in cohorts: one receives for all, then all are answered, then one sends to all. Each of the three
runs through more code than the processor's nearest caches hold, so that a thousand clients that wait for each answer
are served 1.2 to 1.4 times as fast as one after the other, and a hundred 1.1 times.

The order within one turn matters: first all input, so that the writes in it share one group commit; then what the disk
has finished, which arrives through another descriptor in the same epoll set; then `after_input` and the answers.
"""

from __future__ import annotations

import contextlib
import logging
import socket
import struct
import time
from bisect import bisect_right
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from itertools import accumulate
from typing import TYPE_CHECKING, Final

import trio

from zkstore import failpoints, limits, quick, system
from zkstore.errors import ProtocolError
from zkstore.model.acl import Identity
from zkstore.model.integers import hex_text
from zkstore.net import tcp_state
from zkstore.net.acceptor import Acceptor
from zkstore.net.admission import Admission
from zkstore.net.client_tls import ClientTls
from zkstore.net.connection import Connection, PortSettings
from zkstore.net.listeners import Encryption, Listener
from zkstore.net.log_throttle import Repetition
from zkstore.net.tls_channel import HELLO
from zkstore.net.traffic import Traffic
from zkstore.replica.clients.identification import identify, recognise
from zkstore.replica.clients.requests import SOFT_UNSENT_BYTES
from zkstore.replica.conversation import Conversation
from zkstore.replica.replica import Replica
from zkstore.replica.waiting import ConversationState

if TYPE_CHECKING:
    from zkstore.net.certificates import Certificates

logger = logging.getLogger(__name__)

_EVENTS_PER_TURN: Final = 1024
_COHORT: Final = 32  # connections served together
_COHORT_MIN: Final = 4
_JOINED_BYTES_MAX: Final = 256 << 10
_FRAMES_AT_ONCE: Final = 1024  # the most that one sendmsg takes
_TURN_BEFORE_TRIO_S: Final = 0.004  # other trio tasks wait for at most this long while the port is busy
_AWAKE_S: Final = 0.00006
_SLEEPS_MAX: Final = 255  # between two attempts to stay awake
_DRAIN_MS: Final = 2_000  # how long a client may take to read the last answers of an ended conversation
_SWEEP_MS: Final = 500
_LAST_RECEIVES_MAX: Final = 64  # more than a socket's buffer holds; a client that sends even more is reset
_RESET_ON_CLOSE: Final = struct.pack("ii", 1, 0)

# Each would cost 70 ns as an attribute of its class, in Python 3.11, several times a request.
_SERVING: Final = ConversationState.SERVING
_ENDED: Final = ConversationState.ENDED
_IN: Final = system.READABLE
_OUT: Final = system.WRITABLE

quick.bind(Connection=Connection, RECEIVE_BYTES=limits.RECEIVE_BYTES)


class ClientPort:
    """Serves the clients that connect to `listeners` until it is cancelled or stopped.

    `clock` sets the replica's times; it is called once a turn. `after_input` is called once a turn, after all input;
    `before_wait` when no more input is there: it returns for how many seconds to wait, 0 to look again at once.
    That answer holds while nothing but reads come, which spares a client that waits for each one a call and a poll.
    `certificates` identify the server over TLS.
    """

    def __init__(
        self,
        replica: Replica,
        listeners: Sequence[Listener],
        settings: PortSettings,
        *,
        clock: Callable[[], None],
        after_input: Callable[[], None],
        before_wait: Callable[[], float],
        certificates: Certificates | None = None,
    ) -> None:
        self.connections: dict[int, Connection] = {}
        self._replica = replica
        self._receive_all = self._receive_plain if replica.passes is None else replica.passes.receive_all
        self._send_all = self._send_plain if replica.passes is None else replica.passes.send_all
        self._settings = settings
        self._clock = clock
        self._after_input = after_input
        self._before_wait = before_wait
        self._certificates = certificates
        self._epoll = system.new_poller()
        self._door = Acceptor(
            self._epoll,
            "the server cannot accept connections, so new clients have to wait",
            lambda: failpoints.hit("client.accept"),
        )
        self._door.listen_on(listeners)
        self._sources: dict[int, Callable[[], None]] = {}
        self._by_conversation: dict[Conversation, Connection] = {}
        self._admission = Admission(settings, self._drop)
        self._next_sweep_ms = 0
        self._refusals = Repetition()
        self._goodbyes = Repetition()
        self.traffic = Traffic(replica)
        self._looks = False
        self._wait_s = 0.0  # the answer of `before_wait`, for as long as it holds
        self._sleeps = self._sleeps_left = 0

    def add_source(self, descriptor: int, ready: Callable[[], None]) -> None:
        """Call `ready` whenever a descriptor is readable: that is how the disk reports."""
        self._sources[descriptor] = ready
        self._epoll.register(descriptor, _IN)

    async def run(self) -> None:
        """Serve until cancelled. Whatever is raised here, other than by clients, is raised to the caller."""
        while True:
            await trio.lowlevel.wait_readable(self._epoll.fileno())
            busy = True
            while busy:
                back_to_trio_s = time.monotonic() + _TURN_BEFORE_TRIO_S
                self._looks = self._looks or self.traffic.is_look_due(back_to_trio_s)
                self._wait_s = 0.0  # Other tasks may have done anything.
                while busy and time.monotonic() < back_to_trio_s:
                    busy = self.turn(may_wait=True)
                await trio.lowlevel.checkpoint()

    def turn(self, may_wait: bool) -> bool:
        """Serve all that is ready now or, if it `may_wait`, within some milliseconds. False if there was nothing."""
        wait_s = self._wait_s if may_wait else 0.0
        self._wait_s = 0.0
        events = self._await_reader(wait_s) if wait_s else self._epoll.poll(0, _EVENTS_PER_TURN)
        if wait_s and not events:
            return False
        while not events:
            wait_s = self._before_wait()
            if self._replica.ready:  # It has proposed what was gathered, and a quick disk has that already.
                self.settle()
                return True
            if not may_wait:
                return False
            events = self._epoll.poll(wait_s, _EVENTS_PER_TURN)
            if wait_s and not events:
                return False
        self._clock()
        looks = self._looks and not self.connections.keys().isdisjoint(dict(events))
        if looks:
            self.traffic.begin_turn(time.perf_counter())
        reports: list[Callable[[], None]] = []
        while len(events) > _COHORT_MIN and len(events) > (cohort := self._cohort()):
            self._serve(events[:cohort], reports)
            del events[:cohort]
        self._serve(events, reports)
        if looks:
            self._looks = not self.traffic.end_turn(time.perf_counter())
        if wait_s and not (reports or self._replica.ready or self._replica.role.open_count):
            self._wait_s = wait_s
        for report in reports:
            report()
        self.settle()
        return True

    def _cohort(self) -> int:
        """How many are served together. Their answers are counted only afterwards, so all must fit into memory."""
        memory = self._replica.memory
        if memory.bytes_max is None:
            return _COHORT
        return max(_COHORT_MIN, min(_COHORT, (memory.bytes_max - memory.counted_bytes) // (2 * SOFT_UNSENT_BYTES)))

    def _await_reader(self, wait_s: float) -> list[tuple[int, int]]:
        """What is ready within that time, after a turn that had nothing but reads.

        A client on this machine that reads in a loop is back sooner than a sleeping thread wakes up. So the port stays
        awake for a moment, which serves that client a sixth faster. Where that is in vain, it tries ever more rarely.
        """
        if self._sleeps_left:
            self._sleeps_left -= 1
        else:
            until_s = time.perf_counter() + _AWAKE_S
            while time.perf_counter() < until_s:
                if events := self._epoll.poll(0, _EVENTS_PER_TURN):
                    self._sleeps = 0
                    return events
            self._sleeps = self._sleeps_left = min(2 * self._sleeps + 1, _SLEEPS_MAX)
        return self._epoll.poll(wait_s, _EVENTS_PER_TURN)

    def settle(self) -> None:
        """After input of any kind: hand writes to the disk, send what became ready on other connections."""
        self._after_input()
        while self._replica.ready:
            failpoints.hit("client.before_answers")
            ready = list(self._replica.ready)
            self._replica.ready.clear()
            self._flush_all(ready)

    # --- receiving ------------------------------------------------------------------------------

    def _serve(self, events: Sequence[tuple[int, int]], reports: list[Callable[[], None]]) -> None:
        """Receive from all of a cohort, then answer all, then send to all. Other sources go to `reports`."""
        connections = self.connections
        plain, events = self._receive_all(events, connections, self._break_off)
        if plain:
            self._replica.receive_all(plain.items())
            if self._looks:
                self.traffic.look([(self._by_conversation[each], data) for each, data in plain.items()])
            self._flush_all(plain)
        if not events:
            return
        arrived: list[tuple[Connection, bytes]] = []
        for descriptor, event in events:
            connection = connections.get(descriptor)
            if connection is not None:
                if event & ~_OUT and (data := self._receive(connection)):
                    arrived.append((connection, data))
                if event & _OUT:
                    self._flush(connection)
            elif descriptor in self._sources:
                reports.append(self._sources[descriptor])
            elif descriptor in self._door:
                self._accept(descriptor)
        for connection, data in arrived:
            if connection.channel is None:
                self._replica.receive(connection.conversation, data)
            else:
                self._unseal(connection, connection.channel, data)
        if self._looks and arrived:
            self.traffic.look(arrived)
        for connection, _ in arrived:
            self._flush(connection)
            if connection.channel is not None and connection.channel.is_closed:
                self._hear_no_more(connection)

    def _receive_plain(
        self,
        events: Sequence[tuple[int, int]],
        connections: Mapping[int, Connection],
        break_off: Callable[[Connection, OSError], None],
    ) -> tuple[dict[Conversation, bytes], list[tuple[int, int]]]:
        """What has arrived without TLS, and the events that are left. An end of file is left; it shows again."""
        arrived, left = {}, []
        for descriptor, event in events:
            connection = connections.get(descriptor)
            if (
                connection is not None
                and event == _IN
                and connection.channel is None
                and connection.draining_until_ms is None
            ):
                try:
                    if data := connection.socket.recv(limits.RECEIVE_BYTES):
                        arrived[connection.conversation] = data
                        continue
                except BlockingIOError:
                    continue
                except OSError as error:
                    break_off(connection, error)
                    continue
            left.append((descriptor, event))
        return arrived, left

    def _receive(self, connection: Connection) -> bytes:
        """What the client has sent; b"" if there is nothing, or if its input is now discarded."""
        try:
            data = connection.socket.recv(limits.RECEIVE_BYTES)
        except BlockingIOError:
            return b""
        except OSError as error:
            self._break_off(connection, error)
            return b""
        if not data:
            self._hear_no_more(connection)
        return data if connection.draining_until_ms is None else b""

    def _hear_no_more(self, connection: Connection) -> None:
        """The client has shut its side: it may be gone, or be a script that waits for the answers to what it said."""
        if connection.says_no_more or connection.draining_until_ms is not None or not _is_owed(connection.conversation):
            self._lose(connection, None)
        else:
            connection.says_no_more = True
            self._listen_for(connection, 0)
            self._flush(connection)

    def _unseal(self, connection: Connection, channel: ClientTls, data: bytes) -> None:
        conversation = connection.conversation
        if connection.may_be_plain:
            connection.may_be_plain = False
            if data[0] != HELLO:
                connection.channel = None
                self._replica.receive(conversation, data)
                return
        try:
            requests = channel.unseal(data)
            if self._looks:
                self.traffic.request = requests
            self._replica.receive(conversation, requests)
        except ProtocolError as error:
            self.traffic.failed_handshakes += conversation.state is ConversationState.GREETING
            conversation.end(str(error))
        conversation.out_bytes += channel.speak(conversation.out)

    # --- sending --------------------------------------------------------------------------------

    def send_early(self) -> None:
        """Send the answers that are ready, and no more: input that waited for them is left to `settle`."""
        ready = self._replica.ready
        for conversation in list(ready):
            connection = self._by_conversation.get(conversation)
            if connection is None or not conversation.out or not self._send(connection):
                continue
            if connection.interest == _IN and conversation.state is _SERVING and not conversation.paused:
                del ready[conversation]

    def _flush_all(self, conversations: Iterable[Conversation]) -> None:
        for left in self._send_all(conversations, self._by_conversation):
            if left.socket.fileno() >= 0:
                self._flush(left)

    def _send_plain(
        self, conversations: Iterable[Conversation], connections: dict[Conversation, Connection]
    ) -> list[Connection]:
        """Send the answers where nothing is special. Return the connections that `_flush` has to see."""
        left = []
        for conversation in conversations:
            connection = connections.get(conversation)
            if connection is None:
                continue
            if (
                conversation.state is _SERVING
                and connection.interest == _IN
                and connection.channel is None
                and not (conversation.paused or connection.sent_bytes)
                and conversation.out_bytes <= limits.RECEIVE_BYTES
            ):
                out = conversation.out
                if not out:
                    continue
                data = b"".join(out)
                try:
                    sent = connection.socket.send(data)
                except BlockingIOError:
                    sent = 0
                except OSError as error:
                    self._break_off(connection, error)
                    continue
                if sent == len(data):
                    out.clear()
                    conversation.out_bytes = 0
                    continue
                if sent:
                    out[:] = [data]
                    connection.sent_bytes, conversation.out_bytes = sent, len(data) - sent
            left.append(connection)
        return left

    def _flush(self, connection: Connection) -> None:
        """Send what there is, and go on with input that waited for it."""
        conversation = connection.conversation
        while True:
            if conversation.out and not self._send(connection):
                break
            if not conversation.paused:
                if connection.interest == _IN and conversation.state is _SERVING:
                    return  # All is sent, and nothing has to wait.
                break
            if self._replica.is_blocked(conversation) or conversation.state is not _SERVING:
                break
            self._replica.receive(conversation, b"")
            if not conversation.out:
                break
        if connection.socket.fileno() < 0:
            return
        if conversation.state is _ENDED and not conversation.out:
            self._finish(connection)
            return
        if connection.says_no_more and not _is_owed(conversation):
            self._lose(connection, None)
            return
        hears = not (self._replica.is_blocked(conversation) or connection.says_no_more)
        self._listen_for(connection, (_IN if hears else 0) | (_OUT if conversation.out else 0))

    def _listen_for(self, connection: Connection, interest: int) -> None:
        if interest != connection.interest:
            connection.interest = interest
            self._epoll.modify(connection.socket.fileno(), interest)

    def _send(self, connection: Connection) -> bool:
        """True if everything went out."""
        conversation = connection.conversation
        has_moved = False
        try:
            while conversation.out:
                sent, is_full = _send_some(connection)
                has_moved = has_moved or sent > 0
                if is_full:
                    break
        except BlockingIOError:
            pass
        except OSError as error:
            self._break_off(connection, error)
            return False
        if not conversation.out:
            conversation.out_bytes = 0
            return True
        if has_moved and conversation.session_id:
            self._replica.touch(conversation.session_id)  # a slow reader is alive as long as it reads
        return False

    # --- accepting ------------------------------------------------------------------------------

    def _accept(self, descriptor: int) -> None:
        for accepted, address, encryption in self._door.accept(descriptor, self._replica.now_ms):
            host, port = address[0].partition("%")[0], address[1]
            refusal = self._admission.refusal(host, self._replica.now_ms)
            refusal = refusal or self._replica.memory.refusal(_fixed_bytes(encryption))
            if refusal is not None:
                self._replica.figures.connections_rejected += 1
                if self._refusals.may_say(refusal, self._replica.now_ms):
                    logger.warning("connection from %s:%d refused: %s", host, port, refusal)
                with contextlib.suppress(OSError):
                    accepted.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
                accepted.close()
                continue
            self._open(accepted, host, port, encryption, _fixed_bytes(encryption))

    def adopt(self, connected: socket.socket, peer: tuple[str, int], identities: Iterable[Identity]) -> None:
        """Serve a client in this process on behalf of a caller at `peer`.

        The caller has proved its identities elsewhere, and needs no further log-in. Raises ConnectionRefusedError once
        the port is closed.
        """
        if self._epoll.closed:
            connected.close()
            raise ConnectionRefusedError("the server has stopped")
        if (refusal := self._replica.memory.refusal(limits.INNER_CONNECTION_BYTES)) is not None:
            connected.close()
            raise ConnectionRefusedError(refusal)
        self._open(connected, *peer, Encryption.NONE, limits.INNER_CONNECTION_BYTES)
        conversation = self.connections[connected.fileno()].conversation
        conversation.is_vouched_for = True
        identify(self._replica, conversation, identities)

    def _open(self, accepted: socket.socket, host: str, port: int, encryption: Encryption, fixed_bytes: int) -> None:
        accepted.setblocking(False)
        if accepted.family != socket.AF_UNIX:
            with contextlib.suppress(OSError):  # macOS refuses options once the client has reset the connection.
                accepted.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        conversation = self._replica.converse((host, port), fixed_bytes)
        connection = Connection(accepted, conversation, _IN, self._replica.now_ms)
        if encryption is not Encryption.NONE:
            assert self._certificates is not None, "TLS without certificates"
            connection.channel = ClientTls(self._certificates.context, partial(recognise, self._replica, conversation))
            connection.may_be_plain = encryption is Encryption.EITHER
        self.connections[accepted.fileno()] = connection
        self._by_conversation[conversation] = connection
        self._admission.enter(connection)
        self._epoll.register(accepted.fileno(), _IN)

    # --- closing --------------------------------------------------------------------------------

    def _finish(self, connection: Connection) -> None:
        """The conversation has ended and everything is sent: shut our side, let the client read, then close."""
        reason = connection.conversation.end_reason
        if connection.draining_until_ms is not None:
            return
        if reason is not None:
            self._log_end(connection.conversation, reason)
        try:
            if connection.channel is not None:
                connection.socket.send(connection.channel.farewell())
            connection.socket.shutdown(socket.SHUT_WR)
        except OSError:
            self._drop(connection, None)
            return
        if connection.says_no_more:
            self._drop(connection, None)
            return
        connection.draining_until_ms = self._replica.now_ms + _DRAIN_MS
        self._listen_for(connection, _IN)

    def _break_off(self, connection: Connection, error: OSError) -> None:
        self._lose(connection, f"connection lost: {error.strerror or error}")

    def _lose(self, connection: Connection, reason: str | None) -> None:
        """The client is gone, perhaps without having said so."""
        if connection.conversation.state not in (ConversationState.LEAVING, ConversationState.ENDED):
            self._replica.figures.connections_lost += 1
        self._drop(connection, reason)

    def _drop(self, connection: Connection, reason: str | None) -> None:
        """Close now; whatever is unsent is lost."""
        descriptor = connection.socket.fileno()
        if descriptor < 0:
            return
        conversation = connection.conversation
        if conversation.state != ConversationState.ENDED and reason is not None:
            self._log_end(conversation, reason)
        self._epoll.unregister(descriptor)
        connection.socket.close()
        del self.connections[descriptor]
        del self._by_conversation[conversation]
        self._admission.leave(connection)
        conversation.lost()

    def _log_end(self, conversation: Conversation, reason: str) -> None:
        if not conversation.session_id and not self._goodbyes.may_say(reason, self._replica.now_ms):
            return  # It got nowhere, as others just before.
        host, port = conversation.peer
        session = f" (session {hex_text(conversation.session_id)})" if conversation.session_id else ""
        logger.info("connection from %s:%d%s closed: %s", host, port, session, reason)

    # --- time -----------------------------------------------------------------------------------

    def tick(self) -> None:
        """Time has passed: end greetings that take too long, close what has drained, accept again."""
        now_ms = self._replica.now_ms
        if now_ms < self._next_sweep_ms:
            return
        self._next_sweep_ms = now_ms + _SWEEP_MS
        for reason, count in self._refusals.due(now_ms):
            logger.warning("%d more connections refused: %s", count, reason)
        for reason, count in self._goodbyes.due(now_ms):
            logger.info("%d more connections without a session closed: %s", count, reason)
        self._door.tick(now_ms)
        deadline_ms = now_ms - self._settings.handshake_timeout_ms
        for connection in list(self.connections.values()):
            until_ms = connection.draining_until_ms
            if until_ms is not None:
                if now_ms >= until_ms:
                    self._drop(connection, None)
            elif connection.conversation.state == ConversationState.ENDED:
                self._give_up(connection)
            elif connection.conversation.state == ConversationState.GREETING and connection.accepted_ms <= deadline_ms:
                self.traffic.silent += 1
                self._drop(
                    connection, f"no ConnectRequest within {self._settings.handshake_timeout_ms} ms of connecting"
                )

    def _give_up(self, connection: Connection) -> None:
        """The conversation has ended, and its last answers are still not sent: its client has to read on."""
        now_ms = self._replica.now_ms
        unread_bytes = tcp_state.unacknowledged_bytes(connection.socket)
        if connection.give_up_ms is None or unread_bytes != connection.unread_bytes:
            connection.give_up_ms, connection.unread_bytes = now_ms + _DRAIN_MS, unread_bytes
        elif now_ms >= connection.give_up_ms:
            conversation = connection.conversation
            self._log_end(
                conversation,
                conversation.end_reason or f"the client has not read {conversation.out_bytes} bytes of answers",
            )
            self._drop(connection, None)

    def listen_on(self, listeners: Sequence[Listener]) -> None:
        """Accept at these alone; open connections stay."""
        self._door.listen_on(listeners)

    def stop_accepting(self) -> None:
        """Accept no new clients."""
        self._door.close()

    def close(self) -> None:
        """Close everything, with no message: clients go to another server, or wait for this one."""
        self.stop_accepting()
        for connection in list(self.connections.values()):
            _discard_input(connection.socket)
            self._drop(connection, None)
        self._epoll.close()


def _send_some(connection: Connection) -> tuple[int, bool]:
    """Offer the first frames to the socket: how many bytes it took, and whether it left some. Raises OSError.

    Long frames are neither joined nor cut. Many clients may share them, and a slow reader would have them copied often.
    """
    conversation, channel, before = connection.conversation, connection.channel, connection.sent_bytes
    out = conversation.out
    if channel is not None:
        conversation.out_bytes += channel.seal_next(out)
    elif not before and len(out) > 1 and conversation.out_bytes <= _JOINED_BYTES_MAX:
        out[:] = [b"".join(out)]
    frames = out[: _FRAMES_AT_ONCE if channel is None else 1]
    first = memoryview(frames[0])[before:]
    sent = connection.socket.send(first) if len(frames) == 1 else connection.socket.sendmsg([first, *frames[1:]])
    conversation.out_bytes -= sent
    if before + sent >= sum(map(len, frames)):
        del out[: len(frames)]
        connection.sent_bytes = 0
        if channel is not None:
            channel.sent()
        return sent, False
    ends = [0, *accumulate(map(len, frames))]
    count = bisect_right(ends, before + sent) - 1
    del out[:count]
    connection.sent_bytes = before + sent - ends[count]
    return sent, True


def _fixed_bytes(encryption: Encryption) -> int:
    return limits.CONNECTION_BYTES if encryption is Encryption.NONE else limits.TLS_CONNECTION_BYTES


def _is_owed(conversation: Conversation) -> bool:
    """Whether answers are due to the client."""
    is_asking = conversation.waiting or conversation.state is ConversationState.JOINING
    return bool(conversation.out or (is_asking and conversation.state is not _ENDED))


def _discard_input(client: socket.socket) -> None:
    """Read and discard waiting input. Closing with unread bytes sends a reset, which can overtake the last answers."""
    with contextlib.suppress(OSError):
        for _ in range(_LAST_RECEIVES_MAX):
            client.recv(limits.RECEIVE_BYTES)
