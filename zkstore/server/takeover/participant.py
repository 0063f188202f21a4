"""One new server's side of a takeover. It does the I/O for the state machine in `participant_state`.

    requests      arrive as a four-letter word on the client port (`rpc`)
    the leader    `apache_peers` reports each message from Apache's leader
    held voters   are dialled at their election ports, to detect when they die
    in doubt      if this server has missed the outcome, it queries the other new servers, and sends the old ensemble a
                  write that has no effect
    the disk      records the takeover before this server becomes ARMED, and before it acts on SUCCEEDED

The *held* voters are Apache's followers, which the command stops and later kills. The *barrier* is a query to the
leader, whose reply arrives after every acknowledged write. The *order* is the command's request, which describes the
takeover. The *founding* says where the old ensemble's history ends, and where the new ensemble's history begins.

`interpreter` is the adapter to Apache's leader. During a takeover, its flag `is_exact` is set. It then gives each txn
its own segment, so that the log can be cut after any txn.

`run` returns when the server must switch to its own ensemble. `start_new_ensemble` then prepares the tree and the log.
"""

from __future__ import annotations

import logging
import shutil
import ssl
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final

import trio

from zkstore.apache.forwarded_requests import REJECTED_DELETE
from zkstore.common.checksum import crc32
from zkstore.common.clock import monotonic_ms
from zkstore.common.ipv6_zones import with_numeric_zone
from zkstore.consensus.membership import host_and_port
from zkstore.errors import AuthFailedError, ConfigError, ProtocolError
from zkstore.model.paths import CONFIG
from zkstore.model.record import data_of, stat_of
from zkstore.model.tree import DIGEST_MASK
from zkstore.model.zxid import epoch_of
from zkstore.net import locality
from zkstore.net.tls.certificates import Certificates
from zkstore.protocol.opcodes import Opcode
from zkstore.replica import server_writes
from zkstore.replica.connection import ClientConnection
from zkstore.replica.member import Member
from zkstore.server.config.ensemble_config import EnsembleConfig
from zkstore.server.takeover import first_segment, rpc
from zkstore.server.takeover.apache_epochs import EpochReader
from zkstore.server.takeover.client_settings import Values
from zkstore.server.takeover.coordinator import TakeoverVerb
from zkstore.server.takeover.first_segment import TakeoverRecord
from zkstore.server.takeover.old_ensemble import OldEnsemble
from zkstore.server.takeover.participant_state import (
    ParticipantState,
    Place,
    TakeoverRequest,
    TakeoverStage,
    founding_of,
)
from zkstore.server.takeover.rehearsal import Rehearsal
from zkstore.storage.store import Store
lazy from zkstore.apache.adapter import LeaderAdapter

logger = logging.getLogger(__name__)

_BUSY_POLL_S: Final = 0.003
_IDLE_POLL_S: Final = 0.1
_PROBE_INTERVAL_S: Final = 0.03
"""How often held voters are dialled.

Each probe stays in the listen backlog of the stopped voter, which holds only about fifty connections. At this interval,
one new server fills the backlog in about 1.5 seconds, and several fill it sooner. Later probes time out, which does not
count as the voter's death.
"""
_PROBE_TIMEOUT_S: Final = 0.25
_RESOLVE_INTERVAL_S: Final = 0.5
_CALL_TIMEOUT_S: Final = 1.0

Authenticate = Callable[[str, bytes, str], bool]
"""Returns whether a scheme and a credential, from an address, are those of the user super."""


class TakeoverParticipant:
    """One new server's part in a takeover.

    Its background tasks run outside the client port's loop, so they act on the `Member` through `dispatch`. That
    function reads the clocks, runs a callback, and lets the client port finish the resulting work.
    """

    def __init__(
        self,
        member: Member,
        store: Store,
        ensemble: EnsembleConfig,
        *,
        dispatch: Callable[[Callable[[], None]], None],
        token: str,
        is_super: Authenticate,
        make_tls: Callable[[], ssl.SSLContext | None],
        peer_certificates: Certificates | None,
        client_settings: Callable[[], Values],
    ) -> None:
        """`make_tls` returns the TLS context for calling other new servers, or None. It may raise ConfigError."""
        record = first_segment.read_record(store)
        self.state = ParticipantState()
        if record is not None:
            self.state = ParticipantState(record.founding, has_succeeded=record.has_succeeded, order=record.order)
        self._leader = ""
        self.wake: Callable[[], None] = lambda: None
        self._own = ensemble.successor or ensemble
        self._silence_ms = member.peer.state.settings.sync_ms
        self._replica = member.replica
        self._store = store
        self._dispatch = dispatch
        self._token = token
        self._is_super = is_super
        self._make_tls = make_tls
        self._is_recorded = record is not None
        self._to_arm: tuple[str, int] | None = None  # The name and `after_zxid` of an ARM that is not on disk yet.
        self._arm_error = ""
        self._interpreter: LeaderAdapter | None = None
        self._has_sent_barrier = False
        self._is_switching = False
        self._replica.words[rpc.WORD] = self._word
        self._client_settings = client_settings
        self._rehearsal = Rehearsal(self._own, peer_certificates)
        self._old_ensemble = OldEnsemble(EpochReader(self._own, peer_certificates))

    # --- events of the leader's link: see `apache_peers.TakeoverHooks` --------------------------------

    def on_synced(self, leader: str, epoch: int) -> None:
        self._leader = leader
        self.state.led(epoch)

    def keeps_zxid(self, epoch: int) -> int:
        """Return the zxid below which a leader of `epoch` must not truncate the log, or 0 if there is no limit."""
        return self.state.keeps_zxid(epoch)

    def on_progress(self, interpreter: LeaderAdapter) -> None:
        state = self.state
        self._interpreter = interpreter
        stage = state.stage
        if stage is TakeoverStage.FOLLOWING:
            interpreter.is_exact = False
            return
        interpreter.is_exact = True
        if state.needs_barrier and not self._has_sent_barrier:
            self._has_sent_barrier = True
            interpreter.send_barrier()
        if state.needs_barrier and interpreter.has_passed_barrier:
            assert interpreter.barrier_zxid is not None, "a passed barrier has a zxid"
            state.passed(interpreter.barrier_zxid)
        state.committed(interpreter.committed_zxid)

    def on_link_lost(self) -> None:
        self._interpreter = None
        self.state.lost()

    @property
    def _epoch(self) -> int:
        """The epoch of the leader that this server is in sync with, or 0 if there is none."""
        return self._interpreter.epoch if self._interpreter is not None and self._replica.role.is_serving else 0

    # --- requests from the command --------------------------------------------------------------------

    def _word(self, connection: ClientConnection, following: bytes) -> bytes | None:
        """Handle the four-letter word. See `replica.connection.FourLetterWordHandler`. Raises ProtocolError."""
        message = rpc.decode(following)
        return None if message is None else rpc.encode_report(self._handle(message, connection.peer[0]))

    def _handle(self, message: Mapping[str, Any], address: str) -> Mapping[str, Any]:
        verb = message.get("verb")
        if verb == rpc.STATUS:
            return self.report()
        if not self._is_authorised(message, address):
            return {**self.report(), "reason": rpc.NOT_AUTHORISED}
        try:
            if verb == rpc.REHEARSE:
                return {**self.report(), **self._rehearse(message)}
            reason = self._execute(TakeoverVerb(verb), message)
        except (ArithmeticError, LookupError, TypeError, ValueError) as error:
            reason = f"{verb!r:.40} is not a request that this server understands ({error})"
        if self._interpreter is not None:  # Set this before the command learns that this server is prepared.
            self._interpreter.is_exact = self.state.stage is not TakeoverStage.FOLLOWING
        if reason:
            return {**self.report(), "reason": reason}
        return self.report()

    def _is_authorised(self, message: Mapping[str, Any], address: str) -> bool:
        with suppress(AuthFailedError, TypeError, ValueError):
            if locality.is_owner(self._token, map(str, message.get("tokens", ())), address):
                return True
            return any(self._is_super(scheme, str(text).encode(), address) for scheme, text in message.get("auth", ()))
        return False

    def _rehearse(self, message: Mapping[str, Any]) -> Mapping[str, Any]:
        if self.state.stage is not TakeoverStage.FOLLOWING:
            return {"reason": "a takeover is in progress or done"}
        old_voters = [(str(host), int(port)) for host, port in message["old_voters"]]
        return {"unproved": self._rehearsal.request(old_voters), "settings": self._client_settings()}

    def _execute(self, verb: TakeoverVerb, message: Mapping[str, Any]) -> str:
        """Carry out a request of the command. Return why it is rejected, or ""."""
        state = self.state
        now_ms = monotonic_ms()
        self._arm_error = ""
        self._rehearsal.end()
        if verb is TakeoverVerb.PREPARE:
            self._has_sent_barrier = False
            return state.prepare(TakeoverRequest.of(message["order"]), self._epoch, now_ms)
        name = str(message["name"])
        if verb is TakeoverVerb.ASK:
            return state.start_barrier(name, now_ms)
        if verb is TakeoverVerb.ARM:
            self._to_arm = name, int(message["after_zxid"])
            return ""
        return state.succeed(name) if verb is TakeoverVerb.SUCCEED else state.withdraw(name)

    def report(self) -> Mapping[str, Any]:
        """Return the fields of a `coordinator.ParticipantReport`, plus those that `zkstore takeover plan` needs."""
        state = self.state
        tree = self._replica.tree
        config = tree.records.get(CONFIG)
        # The digest is a sum of checksums. Take out that of /zookeeper/config, which differs between Apache's servers.
        digest = tree.digest - (0 if config is None else crc32(config, crc32(CONFIG)))
        return {
            "stage": state.stage.value,
            "name": state.name,
            "epoch": self._epoch,
            "barrier_zxid": state.barrier_zxid,
            "digest_zxid": tree.zxid,
            "digest": digest & DIGEST_MASK,
            "reason": self._arm_error or state.reason,
            "server_id": self._own.server_id,
            "lines": sorted(self._own.membership.lines()),
            "leader": self._leader if self._epoch else "",
            "old_members": self._old_members().decode(errors="replace"),
            "silence_ms": self._silence_ms,
            "digests_compared": self._replica.stats.digests_compared,
            "digests_differing": self._replica.stats.digests_differing,
            "sessions": len(tree.sessions),
            "znodes": len(tree.records),
            "free_bytes": shutil.disk_usage(self._store.directory.root).free,
            "sees": state.reachable_count,
            "old_servers": sorted(host_and_port(*place) for place in self._old_ensemble.running),
            "old_servers_retired": self._own.settings.old_servers_retired,
            "looks_begun": self._old_ensemble.looks_begun,
            "looks_finished": self._old_ensemble.looks_finished,
            "first_zxid": 0 if state.founding is None else state.founding.zxid,
        }

    def _old_members(self) -> bytes:
        """Return Apache's membership: as the leader sent it, or as a reconfig in the leader's epoch has changed it.

        /zookeeper/config alone may be stale, because a change to the old servers' files produces no txn.
        """
        if self._interpreter is None:
            return b""
        config = self._replica.tree.records.get(CONFIG)
        if config is not None and epoch_of(stat_of(config).mzxid) == self._interpreter.epoch:
            return data_of(config) or b""
        return self._interpreter.members

    # --- background tasks -----------------------------------------------------------------------------

    async def run(self) -> None:
        """Return once the takeover has succeeded on this server, and that is on disk. Raises StorageError."""
        state = self.state
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._rehearsal.run)
            nursery.start_soon(self._probe_held)
            nursery.start_soon(self._resolve_doubt)
            while state.stage is not TakeoverStage.SUCCEEDED:
                await trio.sleep(_IDLE_POLL_S if state.stage is TakeoverStage.FOLLOWING else _BUSY_POLL_S)
                await self._update_record()
                self._hold_new_connections()
                if state.needs_barrier and not self._has_sent_barrier:
                    self._dispatch(self.wake)
            nursery.cancel_scope.cancel()
        assert state.founding is not None and state.request is not None, "a server that succeeds was armed"
        await self._write(TakeoverRecord(state.founding, has_succeeded=True, order=state.request))

    async def _update_record(self) -> None:
        """Store the takeover record before this server becomes ARMED, and remove it if the takeover is aborted."""
        state = self.state
        state.tick(monotonic_ms())
        if self._to_arm is not None and state.request is not None:
            name, after_zxid = self._to_arm
            self._to_arm = None
            founding = founding_of(state.request, after_zxid)
            await self._write(TakeoverRecord(founding, has_succeeded=False, order=state.request))
            self._arm_error = state.arm(name, after_zxid, monotonic_ms())
        elif self._is_recorded and state.founding is None:
            await self._write(None)

    def _hold_new_connections(self) -> None:
        """Make new connections wait from ARMED on, because the old voters' clients arrive during the switch."""
        is_switching = self.state.stage in (TakeoverStage.ARMED, TakeoverStage.SUCCEEDED)
        if is_switching != self._is_switching:
            self._is_switching = is_switching
            self._dispatch(partial(self._replica.set_switching, is_switching))

    async def _write(self, record: TakeoverRecord | None) -> None:
        await trio.to_thread.run_sync(self._store.log.set_takeover_state, record)
        self._is_recorded = record is not None

    async def _probe_held(self) -> None:
        """Keep dialling the held voters, to detect when they die."""
        while True:
            places = self.state.to_watch if not self.state.is_doubtful(monotonic_ms()) else ()
            async with trio.open_nursery() as nursery:
                for place in places:
                    nursery.start_soon(self._probe, place)
            await trio.sleep(_PROBE_INTERVAL_S)

    async def _probe(self, place: Place) -> None:
        host, port = place
        are_stopped = self.state.are_held_stopped
        with trio.move_on_after(_PROBE_TIMEOUT_S):
            try:
                stream = await trio.open_tcp_stream(with_numeric_zone(host), port)
            except (OSError, ValueError) as error:  # The request may contain an invalid host name.
                if are_stopped and _is_refusal(error):
                    self.state.refused(place, monotonic_ms())
            else:
                self.state.accepted(place)
                await trio.aclose_forcefully(stream)

    async def _resolve_doubt(self) -> None:
        """Find out how the takeover ended, if this server is ARMED and did not see the outcome in time."""
        while True:
            await trio.sleep(_RESOLVE_INTERVAL_S)
            state = self.state
            if not state.is_doubtful(monotonic_ms()) or state.request is None:
                continue
            if self._replica.role.is_serving:
                self._dispatch(lambda: server_writes.write(self._replica, Opcode.DELETE, REJECTED_DELETE))
            order = state.request
            if await has_succeeded_elsewhere(order, self._make_tls):
                state.succeed(order.name)

    async def watch_old_servers(self) -> None:
        """Watch for Apache's servers after the takeover, unless they are retired."""
        if self.state.request is not None and not self._own.settings.old_servers_retired:
            await self._old_ensemble.watch(self.state.request, self._replica.stats)

    # --- the new ensemble -----------------------------------------------------------------------------

    def commit_rest(self) -> None:
        """Commit all txns up to the end of the old history, while their clients can still get the replies."""
        assert self.state.founding is not None, "after a takeover the end of the old history is known"
        self._replica.commit_to(self.state.founding.after_zxid)

    async def start_new_ensemble(self) -> None:
        """Start the new ensemble in the tree and the log. The server must have no role, and an idle disk.

        Raises StorageError.
        """
        founding = self.state.founding
        assert founding is not None, "after a takeover the end of the old history is known"
        tree = self._replica.tree
        crc = self._store.log.crc_at(founding.after_zxid)
        assert crc is not None, "each txn has had a segment of its own"
        segment = first_segment.begin(tree, crc, founding)
        self._replica.replace(tree, segment.crc)
        await trio.to_thread.run_sync(first_segment.write, self._store, segment, founding)
        logger.warning(
            "this server has taken over from Apache ZooKeeper: the old history ends at %#x, and the new ensemble %s"
            " continues it",
            founding.after_zxid,
            founding.name,
        )


async def has_succeeded_elsewhere(order: TakeoverRequest, make_tls: Callable[[], ssl.SSLContext | None]) -> bool:
    """Return whether one of the new servers says that this takeover has succeeded."""

    async def ask(place: Place) -> None:
        with suppress(OSError, ValueError, ProtocolError, ConfigError), trio.move_on_after(_CALL_TIMEOUT_S):
            report = await rpc.call(*place, {"verb": rpc.STATUS}, make_tls())
            if report.get("stage") == TakeoverStage.SUCCEEDED.value and report.get("name") == order.name:
                nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for place in order.servers:
            nursery.start_soon(ask, place)
    return nursery.cancel_scope.cancel_called


def _is_refusal(error: BaseException) -> bool:
    """Return whether every address of the host refused the connection."""
    if isinstance(error, ConnectionRefusedError):
        return True
    cause = error.__cause__
    if isinstance(cause, BaseExceptionGroup):
        return all(map(_is_refusal, cause.exceptions))
    return cause is not None and _is_refusal(cause)
