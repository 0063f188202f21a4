"""A recorded client that sends reconfig requests until the membership matches a target."""

from collections.abc import Callable
from random import Random
from typing import Final

from tools.harness.checkers.history import Call, RunHistory
from tools.harness.clients import reconfig
from tools.harness.clients.client import ClientSettings, ClientWorld, RecordingClient
from zkstore.consensus import membership
from zkstore.consensus.membership import Membership
from zkstore.model.paths import CONFIG
from zkstore.protocol.jute import Reader
from zkstore.protocol.opcodes import Opcode
from zkstore.protocol.records import PathWatchRequest, ReconfigRequest

VOTER: Final = "participant"
OBSERVER: Final = "observer"

_POLL_US: Final = 250_000


class ReconfigClient:
    """A `clients.User` that compares the membership with `wanted`, and requests one change at a time.

    Attributes:
        wanted: the target membership, as the role of each server.
        found: the membership as last read.
    """

    def __init__(
        self,
        world: ClientWorld,
        history: RunHistory,
        random: Random,
        servers: tuple[int, ...],
        line: Callable[[int, str], str],
        *,
        timeout_ms: int,
    ) -> None:
        self.wanted = dict.fromkeys(servers, VOTER)
        self.found: Membership | None = None
        self._world = world
        self._history = history
        self._random = random
        self._servers = servers
        self._line = line
        self._timeout_ms = timeout_ms
        self._is_resting = False
        self._turn = 0
        self._client = self._make_client()

    def _make_client(self) -> RecordingClient:
        settings = ClientSettings(self._timeout_ms, reconfig.CREDENTIAL)
        return RecordingClient(self._world, self._history, self._random, self._servers, self, settings)

    def start(self) -> None:
        """Connect, and start polling the membership."""
        self._client.start()

    def rest(self) -> None:
        """Stop sending requests."""
        self._is_resting = True

    @property
    def is_at_target(self) -> bool:
        """Whether the membership, as last read, matches the target."""
        return self.found is not None and self._roles(self.found) == self.wanted

    @staticmethod
    def _roles(members: Membership) -> dict[int, str]:
        return {one.server_id: VOTER if one.is_voter else OBSERVER for one in members.members}

    def is_member(self, server_id: int) -> bool:
        """Return whether this server was a member at the last read."""
        return self.found is not None and server_id in self.found.by_id

    # --- callbacks from the client ----------------------------------------------------------------

    def connected(self) -> None:
        """Read the membership at once."""
        self._turn += 1
        self._poll(self._turn)

    def replied(self, call: Call) -> None:
        """Request the next change, or schedule the next poll."""
        if call.opcode == Opcode.GET_DATA and not call.code:
            text = Reader(call.body).buffer()
            # The znode is empty until the first leader writes the membership.
            self.found = membership.parse(text, CONFIG.decode()) if text else None
            request = self._change()
            if request is not None and not self._is_resting:
                self._client.request(Opcode.RECONFIG, request)
                return
        self._turn += 1
        turn = self._turn
        self._world.call_at(self._world.now_us + _POLL_US, lambda: self._poll(turn))

    def notified(self, event_type: int, path: bytes) -> None:
        """Do nothing, as this client sets no watches."""

    def lost(self) -> None:
        """Cancel the scheduled poll. The next read shows whether an outstanding change was applied."""
        self._turn += 1

    def expired(self) -> None:
        """Continue with a new session."""
        self._turn += 1
        if not self._is_resting:
            self._world.call_at(self._world.now_us + _POLL_US, self._renew)

    def _renew(self) -> None:
        self._client = self._make_client()
        self._client.start()

    def _poll(self, turn: int) -> None:
        if turn == self._turn and self._client.is_connected and not self._is_resting:
            self._client.request(Opcode.GET_DATA, PathWatchRequest(CONFIG, False))

    # --- one change -------------------------------------------------------------------------------

    def _change(self) -> ReconfigRequest | None:
        """Return the next change, or None if none is needed. Additions and role changes come before removals."""
        if self.found is None:
            return None
        roles = self._roles(self.found)
        for server_id, role in self.wanted.items():
            if roles.get(server_id) != role:
                return ReconfigRequest(self._line(server_id, role), None, None, self.found.version)
        for server_id in roles:
            if server_id not in self.wanted:
                return ReconfigRequest(None, str(server_id), None, self.found.version)
        return None
