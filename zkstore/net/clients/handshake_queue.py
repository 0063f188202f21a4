"""Lets TLS handshakes take turns (`flow.turns`), because many at once would block the server for seconds."""

from collections.abc import Callable, Iterator

from zkstore.net import tcp_state
from zkstore.net.clients.client_socket import ClientSocket
from zkstore.net.clients.client_tls import ClientTls
from zkstore.net.clients.traffic import Traffic
from zkstore.net.tls.channel import TLS_FIRST_BYTE
from zkstore.replica.flow.turns import SLICE_NS
from zkstore.replica.replica import Replica


class HandshakeQueue:
    """The steps of TLS handshakes that wait for their turn.

    Args:
        resume: processes the bytes of a step whose turn has come.
        lose: drops a client that has left meanwhile.
    """

    def __init__(
        self,
        replica: Replica,
        traffic: Traffic,
        resume: Callable[[ClientSocket, ClientTls, bytes], None],
        lose: Callable[[ClientSocket], None],
    ) -> None:
        self._replica = replica
        self._traffic = traffic
        self._resume = resume
        self._lose = lose

    def admits(self, client: ClientSocket, data: bytes) -> bool:
        """Return whether the current turn has time for the next step of a client's handshake.

        If the turn has no time left, the step is queued, and the caller should stop reading from that client.
        """
        turns = self._replica.turns
        if client.postponed_input is None:
            turns.charge(None)  # This updates `work_ns`, the work so far. At `end_ns`, the time is used up.
            if turns.work_ns < turns.end_ns:
                client.has_begun_handshake = True
                return True
            # A handshake that has begun claims to take no time, so that it goes first. Otherwise, if many clients
            # connect at once, none would finish its handshake before all have begun theirs.
            first_ns = 0 if client.has_begun_handshake else SLICE_NS
            turns.start(self._step_later(client, self._replica.now_ms), first_ns=first_ns)
            self._traffic.queued_handshakes += 1
        client.postponed_input = (client.postponed_input or b"") + data
        return False

    def _step_later(self, client: ClientSocket, queued_ms: int) -> Iterator[None]:
        data, client.postponed_input = client.postponed_input, None
        client.accepted_ms += self._replica.now_ms - queued_ms  # The wait does not count towards its timeout.
        self._traffic.queued_handshakes -= 1
        if not data or client.channel is None or client.socket.fileno() < 0:
            return
        if not client.has_begun_handshake and data[0] == TLS_FIRST_BYTE and not tcp_state.is_open(client.socket):
            self._lose(client)  # The client has given up, and its costly handshake would only delay the others.
            return
        client.has_begun_handshake = True
        self._resume(client, client.channel, data)
        yield from ()  # A job must be a generator.
