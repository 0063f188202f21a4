"""Tries out the connections that a new server will need after the takeover, while it still follows Apache's leader.

The server opens its real quorum port, and shakes hands with the other new servers, with the same secret and
certificates as later. No vote is sent. It also asks the old voters for their epochs, as `old_ensemble` will.
"""

from collections.abc import Sequence
from contextlib import closing
from typing import Final, TypedDict

import trio

from zkstore.consensus.membership import host_and_port
from zkstore.errors import ConfigError
from zkstore.net.peers.links import PeerLinks, PeerLinksSettings
from zkstore.net.tls.certificates import Certificates
from zkstore.protocol.messages import LinkMessage, Vote
from zkstore.server.config.ensemble_config import EnsembleConfig
from zkstore.server.host import boot
from zkstore.server.takeover.apache_epochs import EpochReader
from zkstore.server.takeover.participant_state import Place

_LINGER_S: Final = 10.0
"""How long a rehearsal goes on after the last request, in case the command has died."""

_ASK_AGAIN_S: Final = 0.5
_NO_ANSWER: Final = "no answer yet"


class Unproved(TypedDict):
    """A line for each connection that has not worked yet."""

    peers: list[str]
    old_voters: list[str]


class Rehearsal:
    """A rehearsal lasts from the first `request` until `end`. The next rehearsal makes fresh connections."""

    def __init__(self, ensemble: EnsembleConfig, certificates: Certificates | None) -> None:
        self._ensemble = ensemble
        self._certificates = certificates
        self._is_wanted = trio.Event()
        self._scope = trio.CancelScope()
        self._links: PeerLinks | None = None
        self._port_trouble = ""
        self._silent_voters: dict[Place, str] = {}

    def request(self, old_voters: Sequence[Place]) -> Unproved:
        """Begin or prolong the rehearsal. `old_voters` are election ports."""
        if not self._is_wanted.is_set():
            self._scope = trio.CancelScope()
            self._silent_voters = dict.fromkeys(old_voters, _NO_ANSWER)
            self._is_wanted.set()
        self._scope.deadline = trio.current_time() + _LINGER_S
        silent = [f"{host_and_port(*place)}: {why}" for place, why in self._silent_voters.items()]
        return Unproved(peers=self._peer_problems(), old_voters=silent)

    def end(self) -> None:
        """Close the quorum port again."""
        self._scope.cancel()

    def _peer_problems(self) -> list[str]:
        links = self._links
        if links is None or self._scope.cancel_called:
            return [self._port_trouble or "its quorum port is not open yet"]
        return [
            f"no handshake with server {other.server_id} ({links.problem_with(other.server_id) or _NO_ANSWER})"
            for other in self._ensemble.others
            # `dialled_runs` has the servers that have answered this server's handshake.
            if other.server_id not in links.admission.dialled_runs
        ]

    async def run(self) -> None:
        """Serve the requests until cancelled."""
        while True:
            await self._is_wanted.wait()
            with self._scope:
                async with trio.open_nursery() as nursery:
                    for place in self._silent_voters:
                        nursery.start_soon(self._ask_old_voter, place)
                    await self._shake_hands()
                    await trio.sleep_forever()
            self._links = None
            self._port_trouble = ""
            self._is_wanted = trio.Event()

    async def _ask_old_voter(self, place: Place) -> None:
        reader = EpochReader(self._ensemble, self._certificates)
        while (answer := await reader.ask_voter(place)).epoch is None:
            self._silent_voters[place] = answer.trouble
            await trio.sleep(_ASK_AGAIN_S)
        del self._silent_voters[place]

    async def _shake_hands(self) -> None:
        ensemble = self._ensemble
        try:
            listeners = boot.open_peer_port(ensemble, ensemble.me)
        except ConfigError as error:
            self._port_trouble = str(error)
            return
        settings = PeerLinksSettings(ensemble.server_id, ensemble.dials_tls, ensemble.secret)
        addresses = {
            other.server_id: [(address.host, address.peer_port) for address in other.addresses]
            for other in ensemble.others
        }
        with closing(PeerLinks(settings, listeners, _NoConsensus(), certificates=self._certificates)) as links:
            self._links = links
            links.set_members(addresses)
            await links.run()


class _NoConsensus:
    """The `PeerEvents` of a server that is not a member yet. It ignores everything that follows a handshake."""

    def on_vote(self, vote: Vote) -> None:
        pass

    def on_dialled(self, link: int, server_id: int) -> None:
        pass

    def on_accepted(self, link: int, server_id: int) -> None:
        pass

    def on_message(self, link: int, message: LinkMessage) -> None:
        pass

    def on_link_broken(self, link: int) -> None:
        pass
