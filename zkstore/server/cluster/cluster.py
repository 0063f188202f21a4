"""Chooses a server's peers from its configuration, and replaces them during a takeover.

    the configuration names            the peers are                             implemented in
    no ensemble                        none                                      `host.peers.NoPeers`
    a zkstore ensemble                 its other members                         `ensemble_peers`
    an Apache ensemble to observe      that ensemble's leader                    `apache_peers`
    both                               Apache's leader until a takeover,         `server.takeover.participant`
                                       then the other members

A takeover replaces only the peers. The tree, the clients, the client port and the disk are kept.

The last three cases need many modules. Those are imported lazily, so that a standalone server starts faster.
"""

from __future__ import annotations

import ssl
from collections.abc import Callable
from dataclasses import replace
from importlib import import_module
from typing import TYPE_CHECKING, Final

import trio

from zkstore.consensus.membership import ServerLine
from zkstore.net.clients.client_port import ClientPort
from zkstore.replica.member import Member
from zkstore.server.access.authentication import tls_settings
from zkstore.server.config.config import Config
from zkstore.server.config.ensemble_config import EnsembleConfig
from zkstore.server.events import Events
from zkstore.server.health.facts import Facts
from zkstore.server.host import boot
from zkstore.server.host.checkpoints import Checkpoints
from zkstore.server.host.host import Host
from zkstore.server.host.machine import RealMachine
from zkstore.server.host.peers import NoPeers, Peers
from zkstore.storage.recovery import Recovered
from zkstore.storage.store import Store

if TYPE_CHECKING:
    from zkstore.net.peers.queries import Answer, PeerQueries
    from zkstore.net.tls.certificates import Certificates
    from zkstore.server.takeover.participant import Authenticate, TakeoverParticipant

_DISK_POLL_S: Final = 0.001


def after_takeover(config: Config, store: Store, recovered: Recovered) -> Config:
    """Return the configuration to start with, taking an earlier takeover into account. Raises StorageError.

    A server that has taken over never follows the Apache ensemble again, even if its configuration still says so. If
    the server stopped in the middle of the takeover, this function completes it.
    """
    if store.log.takeover_state is None:
        return config
    from zkstore.server.takeover import first_segment

    record, ensemble = first_segment.read_record(store), config.ensemble
    if record is None or not record.has_succeeded:
        return config
    first_segment.finish(store, recovered.tree, record.founding)
    return config if ensemble is None or ensemble.successor is None else replace(config, ensemble=ensemble.successor)


class Cluster:
    """Manages a server's peers from startup to shutdown. Call `attach` before `run`.

    Args:
        certificates: for TLS with other servers.
        token, is_super: the two ways to authorise a takeover request.
        dispatch: runs a member event that did not arrive through the client port's loop.
        on_client_move: called with this server's old and new server line when a reconfig moves its client ports.
        on_takeover: called with the ensemble that this server belongs to after a takeover.

    Attributes:
        peers: the current peers.
        queries: asks the other members for reports, or None if this server is no member of a zkstore ensemble.
        bound_config: returns the configuration with the client ports as they are now. The owner sets it.
        fork_warnings: returns a line for each fork between this server and its peers.
        add_facts: adds what is known about the peers to the facts of this server's health.
        takeover: this server's part in a future or past takeover, or None.

    Raises ConfigError if it cannot listen for other servers.
    """

    _host: Host
    _port: ClientPort

    def __init__(
        self,
        config: Config,
        member: Member,
        machine: RealMachine,
        checkpoints: Checkpoints,
        *,
        certificates: Certificates | None,
        token: str,
        is_super: Authenticate,
        dispatch: Callable[[Callable[[], None]], None],
        on_client_move: Callable[[ServerLine, ServerLine], None],
        on_takeover: Callable[[EnsembleConfig], None],
    ) -> None:
        self._config = config
        self._member = member
        self._machine, self._store = machine, machine.store
        self._checkpoints = checkpoints
        self._certificates = certificates
        self._dispatch = dispatch
        self._on_client_move = on_client_move
        self._on_takeover = on_takeover
        self._answer: Answer | None = None
        self.queries: PeerQueries | None = None
        self.bound_config: Callable[[], Config] = lambda: config
        self.fork_warnings: Callable[[], list[str]] = list
        self.add_facts: Callable[[Facts], Facts] = lambda facts: facts
        self.events = Events()
        self.takeover = self._make_participant(token, is_super)
        self.peers = self._make_peers(config.ensemble)

    def attach(self, host: Host, port: ClientPort) -> None:
        """Make `host` send to the peers, and make the loop of `port` read from them."""
        self._host, self._port = host, port
        host.set_peers(self.peers)
        for descriptor, ready in self.peers.sources.items():
            port.add_source(descriptor, ready)

    def answer_queries(self, answer: Answer) -> None:
        """Set the function that answers the other members' queries, also after a takeover."""
        self._answer = answer
        if self.queries is not None:
            self.queries.answer = answer

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Communicate with the peers until cancelled, and switch to the new ones if a takeover happens."""
        takeover, successor = self.takeover, self._config.ensemble and self._config.ensemble.successor
        async with trio.open_nursery() as nursery:
            await nursery.start(self.peers.run)
            task_status.started()
            if takeover is not None and successor is None:
                nursery.start_soon(takeover.watch_old_servers)
            elif takeover is not None:
                # Import this now, so that clients do not wait for the import during the takeover.
                await trio.to_thread.run_sync(import_module, "zkstore.server.cluster.ensemble_peers")
                await takeover.run()
                self._dispatch(takeover.commit_rest)
                self._member.hand_over(retires=True)
                nursery.cancel_scope.cancel()
        if takeover is None or successor is None:
            return
        await self._take_over(takeover, successor)
        async with trio.open_nursery() as nursery:
            await nursery.start(self.peers.run)
            self._dispatch(self._member.start)
            nursery.start_soon(takeover.watch_old_servers)

    def _make_peers(self, ensemble: EnsembleConfig | None) -> Peers:
        if ensemble is None:
            return NoPeers()
        if ensemble.is_apaches:
            from zkstore.server.cluster.apache_peers import ApachePeers

            return ApachePeers(
                self._member,
                self._store,
                self._checkpoints,
                ensemble,
                dispatch=self._dispatch,
                record=lambda store: self._host.record(store),
                certificates=self._certificates,
                events=self.events,
                takeover=self.takeover if ensemble.successor is not None else None,
            )
        from zkstore.server.cluster.ensemble_peers import EnsemblePeers

        peers = EnsemblePeers(
            self._member,
            self._machine,
            self._checkpoints,
            ensemble,
            boot.open_peer_port(ensemble, self._member.peer.own_line or ensemble.me),
            dispatch=self._dispatch,
            on_client_move=self._on_client_move,
            record=lambda store: self._host.record(store),
            certificates=self._certificates,
            events=self.events,
            server_config=lambda: self.bound_config(),
        )
        self.fork_warnings, self.add_facts = peers.fork_warnings, peers.add_facts
        self.queries = peers.links.queries
        self.queries.answer = self._answer
        return peers

    # --- takeover ---------------------------------------------------------------------------------

    def _make_participant(self, token: str, is_super: Authenticate) -> TakeoverParticipant | None:
        ensemble = self._config.ensemble
        if ensemble is None or (ensemble.successor is None and self._store.log.takeover_state is None):
            return None
        from zkstore.server.takeover.participant import TakeoverParticipant

        if ensemble.successor is not None:
            # If the port is in use, fail now and not during the takeover.
            for listener in boot.open_peer_port(ensemble.successor, ensemble.successor.me):
                listener.socket.close()
        return TakeoverParticipant(
            self._member,
            self._store,
            ensemble,
            dispatch=self._dispatch,
            token=token,
            is_super=is_super,
            make_tls=self._client_tls,
        )

    def _client_tls(self) -> ssl.SSLContext | None:
        """Return the TLS context for calling the other new servers' client ports, if needed. Raises ConfigError.

        Those ports are configured like this server's.
        """
        if self._config.client_port is not None:
            return None
        from zkstore.net.tls.certificates import load_context

        return load_context(tls_settings(self._config), dials=True)

    async def _take_over(self, takeover: TakeoverParticipant, ensemble: EnsembleConfig) -> None:
        """Leave the Apache ensemble, and become a member of `ensemble`."""
        replica = self._member.replica
        replica.set_switching(True)
        while self._host.disk.is_busy:
            await trio.sleep(_DISK_POLL_S)
        self._checkpoints.pause()  # The tree is ahead of the log until the first segment is written.
        try:
            await takeover.start_new_ensemble()
        finally:
            self._checkpoints.resume(replica.tree)
        boot.join_new_ensemble(self._config, ensemble, self._store, self._member)
        self.peers = self._make_peers(ensemble)
        self.attach(self._host, self._port)
        self._on_takeover(ensemble)
