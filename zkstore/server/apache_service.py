"""A server that follows an Apache ZooKeeper ensemble, or has taken one over.

    the configuration names            the peers are                             implemented in
    an Apache ensemble to observe      that ensemble's leader                    `cluster.apache_peers`
    that, and a zkstore ensemble       Apache's leader until a takeover,         `takeover.participant`
                                       then the other members

A takeover replaces only the peers. The tree, the clients, the client port and the disk are kept.
"""

from __future__ import annotations

import ssl
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

import trio

from zkstore.apache.conversion import password_of
from zkstore.errors import ConfigError
from zkstore.model.acl import has_super
from zkstore.net.tls.certificates import load_context
from zkstore.replica.clients.authentication import verify_login
from zkstore.server.access.authentication import Authentication, tls_settings
from zkstore.server.config.config import Config
from zkstore.server.config.ensemble_config import EnsembleConfig
from zkstore.server.host import boot
from zkstore.server.host.peers import Peers
from zkstore.server.runtime import late_imports
from zkstore.server.service import Service
from zkstore.server.takeover import client_settings, first_segment, old_ensemble
from zkstore.server.takeover.apache_epochs import EpochReader
from zkstore.server.takeover.participant import TakeoverParticipant, has_succeeded_elsewhere
from zkstore.storage.recovery import Recovered
from zkstore.storage.store import Store
lazy from zkstore.server.cluster.apache_peers import ApachePeers

_DISK_POLL_S: Final = 0.001


class ApacheService(Service):
    """Adds Apache's protocol to a server. `takeover` is its part in a future or past takeover, or None."""

    def __init__(self, config: Config, auth: Authentication, store: Store, recovered: Recovered) -> None:
        self._config = _after_takeover(config, store, recovered)
        self.takeover: TakeoverParticipant | None = None
        super().__init__(self._config, auth, store, recovered)

    def _make_peers(self, ensemble: EnsembleConfig) -> Peers:
        self.takeover = self.takeover or self._make_participant(ensemble)
        # In Apache's ensemble, a session's password is derived from its id. A zkstore ensemble uses random passwords.
        derive_password = password_of if ensemble.is_apaches else None
        self.replica.settings = replace(self.replica.settings, derive_password=derive_password)
        if not ensemble.is_apaches:
            return super()._make_peers(ensemble)
        peers = ApachePeers(
            self.member,
            self._store,
            self.checkpoints,
            ensemble,
            dispatch=self._dispatch,
            record=self.host.record,
            certificates=self._auth.peer_certificates,
            events=self.view.events,
            takeover=self.takeover if ensemble.successor is not None else None,
        )
        self.view.own_facts.add_peers = peers.add_facts
        return peers

    async def _run_peers(self, *, task_status: trio.TaskStatus[None]) -> None:
        """Communicate with the peers until cancelled, and switch to the new ones if a takeover happens."""
        takeover = self.takeover
        # The successor is the zkstore ensemble that is to take over. It is None if no takeover lies ahead.
        successor = self._config.ensemble.successor if self._config.ensemble else None
        async with trio.open_nursery() as nursery:
            await nursery.start(self.peers.run)
            task_status.started()
            if takeover is not None and successor is None:
                nursery.start_soon(takeover.watch_old_servers)
            elif takeover is not None:
                # Import these now, so that clients do not wait for the import during the takeover.
                await late_imports.load("zkstore.server.cluster.ensemble_peers")
                await late_imports.load("zkstore.server.reports.ensemble_reports")
                await takeover.run()
                self._dispatch(takeover.commit_rest)
                self.member.hand_over(retires=True)
                nursery.cancel_scope.cancel()
        if takeover is None or successor is None:
            return
        await self._take_over(takeover, successor)
        async with trio.open_nursery() as nursery:
            await nursery.start(self.peers.run)
            self._dispatch(self.member.start)
            nursery.start_soon(takeover.watch_old_servers)

    def _make_participant(self, ensemble: EnsembleConfig) -> TakeoverParticipant | None:
        """Return this server's part in a takeover, or None if no takeover is configured or recorded."""
        if ensemble.successor is None and self._store.log.takeover_state is None:
            return None
        if ensemble.successor is not None:
            # If the port is in use, fail now and not during the takeover.
            for listener in boot.open_peer_port(ensemble.successor, ensemble.successor.me):
                listener.socket.close()
        return TakeoverParticipant(
            self.member,
            self._store,
            ensemble,
            dispatch=self._dispatch,
            token=self.token,
            is_super=lambda *login: has_super(verify_login(self.replica.settings, *login)),
            make_tls=lambda: _client_tls(self.view.config()),
            peer_certificates=self._auth.peer_certificates,
            client_settings=lambda: client_settings.of_server(self.view.config(), self._auth),
        )

    async def _take_over(self, takeover: TakeoverParticipant, ensemble: EnsembleConfig) -> None:
        """Leave the Apache ensemble, and become a member of `ensemble`."""
        replica = self.member.replica
        replica.set_switching(True)
        while self.host.disk.is_busy:
            await trio.sleep(_DISK_POLL_S)
        self.checkpoints.pause()  # The tree is ahead of the log until the first segment is written.
        try:
            await takeover.start_new_ensemble()
        finally:
            self.checkpoints.resume(replica.tree)
        boot.join_new_ensemble(self._config, ensemble, self._store, self.member)
        self._join(ensemble)
        self.view.update_config(replace(self.view.config(), ensemble=ensemble))


async def check_start(config: Config, auth: Authentication, store: Store) -> None:
    """Before any port opens, find out what has become of an earlier takeover. Raises ConfigError and StorageError."""
    record = first_segment.read_record(store)
    ensemble = config.ensemble
    if record is None or ensemble is None:
        return
    if not record.has_succeeded:
        if ensemble.is_apaches:
            return  # This server learns the outcome while it runs.
        if not await has_succeeded_elsewhere(record.order, partial(_client_tls, config)):
            raise ConfigError(
                "this server stopped in the middle of a takeover, and no other new server confirms that it has"
                " succeeded. Put zkstore.observe back and start it again; it then waits for the outcome"
            )
        store.log.set_takeover_state(record._replace(has_succeeded=True))
    old_ensemble.check_marker(record, store.directory.root)
    reader = EpochReader(ensemble.successor or ensemble, auth.peer_certificates)
    await old_ensemble.check_start(record, ensemble, reader)


async def check_start_after_reset(config: Config, auth: Authentication, former: Path) -> None:
    """Check that an empty server, whose data was set aside in `former`, may start. Raises ConfigError."""
    ensemble = config.ensemble
    if ensemble is None or ensemble.is_apaches:
        return
    record = await trio.to_thread.run_sync(first_segment.read_former_record, former)
    if record is not None:
        await old_ensemble.check_empty_start(record, ensemble, EpochReader(ensemble, auth.peer_certificates), former)


def _client_tls(config: Config) -> ssl.SSLContext | None:
    """Return the TLS context for calling the other new servers' client ports, if needed. Raises ConfigError.

    Those ports are configured like this server's.
    """
    return None if config.client_port is not None else load_context(tls_settings(config), dials=True)


def _after_takeover(config: Config, store: Store, recovered: Recovered) -> Config:
    """Return the configuration to start with, taking an earlier takeover into account. Raises StorageError.

    A server that has taken over never follows the Apache ensemble again, even if its configuration still says so. If
    the server stopped in the middle of the takeover, this function completes it.
    """
    if store.log.takeover_state is None:
        return config
    record = first_segment.read_record(store)
    ensemble = config.ensemble
    if record is None or not record.has_succeeded:
        return config
    first_segment.finish(store, recovered.tree, record.founding)
    return config if ensemble is None or ensemble.successor is None else replace(config, ensemble=ensemble.successor)
