"""Produces a server's warnings for the log, the metrics and HTTP. Each caller sees only what it may know."""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime
from itertools import islice
from typing import Final, NamedTuple

import trio

from zkstore.common.alarm import Sleep
from zkstore.model import acl as acls
from zkstore.model import size_warnings
from zkstore.model.acl import SUPER, Identity
from zkstore.model.escaping import escape_line, shorten
from zkstore.model.paths import ROOT, parent_of, text_of
from zkstore.replica.replica import Replica
from zkstore.server.config.config import Config
from zkstore.server.health.backups import BackupTracker
from zkstore.server.health.disks import FRESH_MS, Disks
from zkstore.server.health.kinds import WarningKind
from zkstore.server.health.large_znodes import LargeZnodes
from zkstore.server.health.scrubs import ScrubStatus
from zkstore.storage.disk_space import tree_bytes
lazy from zkstore.net.clients.client_certificates import ClientCertificates
lazy from zkstore.net.tls.certificates import Certificates
lazy from zkstore.net.tls.expiry import Expiry

logger = logging.getLogger(__name__)

NAMED_MAX: Final = 20
"""How many znodes of each kind, and how many clients, the warnings name. The others are only counted."""

_HOUR_MS: Final = 3_600_000
_DAY_MS: Final = 24 * _HOUR_MS
_BACKUP_HOURS: Final = 48
_CHECK_INTERVAL_S: Final = 1.0
_DISK_INTERVAL_MS: Final = 10_000
_BURST_MS: Final = 60_000
_BURST_LINES_MAX: Final = 10


class HealthWarning(NamedTuple):
    """One warning. A field is None where it does not apply.

    Attributes:
        message: one line for an operator.
        path, size_bytes: a large znode, and the size of its value or list.
        znodes: for a warning without a path, how many large znodes it stands for.
        time_ms: when the certificate expires, or when the newest backup was made.
        subject: what stays the same while the figures in `message` change, so that the warning is logged only once.
    """

    kind: WarningKind
    message: str
    path: str | None = None
    size_bytes: int | None = None
    znodes: int | None = None
    time_ms: int | None = None
    subject: str | None = None


class Warnings:
    """The warnings of one server. `config` returns its current configuration."""

    def __init__(self, replica: Replica, config: Callable[[], Config]) -> None:
        self._replica = replica
        self._config = config
        self.forks: Callable[[], dict[str, str]] = dict
        self.certificates: dict[str, Certificates] = {}
        self.clients: ClientCertificates | None = None
        self.backups = BackupTracker(replica, config)
        self.disks = Disks(config())
        self.scrubs = ScrubStatus()
        bytes_min = config().frame_bytes_max * config().size_warning_percent // 100
        self.large_znodes = LargeZnodes(lambda: replica.tree, bytes_min)
        self._logged_ms: dict[tuple[WarningKind, str], int] = {}

    def add_port(self, name: str, certificates: Certificates | None) -> None:
        """Watch the expiry of a port's certificates. None means that it does not speak TLS."""
        if certificates is not None:
            self.certificates[name] = certificates

    def current(self, identities: tuple[Identity, ...] | None, *, is_for_log: bool = False) -> list[HealthWarning]:
        """Return the warnings for a caller with these identities. None is a caller that may read no znode.

        A znode is named only if the caller may read it and all its ancestors. Other znodes are only counted.
        Only the super user sees the names of clients.
        """
        tree = self._replica.tree
        disk_age_ms_max = _DISK_INTERVAL_MS if is_for_log else FRESH_MS
        of_disks = self.disks.warnings(tree_bytes(len(tree.records), tree.data_bytes), disk_age_ms_max)
        days = self._config().certificate_warning_days
        of_certificates = self._of_certificates(days) if days else ()
        return [
            *(HealthWarning(WarningKind.DISK, text, subject=subject) for text, subject in of_disks),
            *self._of_backups(),
            *of_certificates,
            *self._of_clients(shows_names=acls.has_super(identities or ()), is_for_log=is_for_log),
            *(HealthWarning(WarningKind.DAMAGE, text) for text in self.scrubs.warnings(self._replica.now_ms)),
            *self._of_znodes(WarningKind.LARGE_VALUE, self.large_znodes.values(), identities),
            *self._of_znodes(WarningKind.LARGE_LIST, self.large_znodes.lists(), identities),
            *(HealthWarning(WarningKind.FORK, text, subject=subject) for text, subject in self.forks().items()),
        ]

    def counts(self) -> dict[str, int]:
        """Return how many backups, certificates or znodes each kind warns of. Anybody may know that."""
        counts = dict.fromkeys(map(str, WarningKind), 0)
        for warning in self.current(None):
            counts[warning.kind] += warning.znodes or 1
        return counts

    def expiries(self) -> dict[str, Expiry]:
        """Return the certificate or revocation list that expires first at each port."""
        return {port: min(each.trust.expiries) for port, each in self.certificates.items() if each.trust.expiries}

    def expired(self) -> list[str]:
        """Return a sentence for each certificate or revocation list that has expired."""
        return [warning.message for warning in self._of_certificates(days=0)]

    async def run(self, sleep: Sleep = trio.sleep) -> None:
        """Gather the facts and log the warnings, until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.backups.run, sleep)
            if self._config().size_warning_percent:
                nursery.start_soon(self.large_znodes.run, sleep)
            while True:
                await sleep(_CHECK_INTERVAL_S)
                self.log()

    def log(self) -> None:
        """Log each warning once a day. Also limit each kind's lines per minute, since large znodes may come and go."""
        now_ms = self._replica.now_ms
        logged = self._logged_ms = {key: at_ms for key, at_ms in self._logged_ms.items() if now_ms - at_ms < _DAY_MS}
        recent = Counter(kind for (kind, _), at_ms in logged.items() if now_ms - at_ms < _BURST_MS)
        for warning in self.current((SUPER,), is_for_log=True):
            key = warning.kind, warning.subject or warning.message
            if key not in logged and recent[warning.kind] < _BURST_LINES_MAX:
                logged[key] = now_ms
                recent[warning.kind] += 1
                logger.warning("%s", warning.message)

    def _of_backups(self) -> Iterator[HealthWarning]:
        asked_hours = self._config().backup_warning_hours
        newest_ms = self.backups.newest_ms()
        hours = _BACKUP_HOURS if asked_hours is None else asked_hours
        period = "1 hour" if hours == 1 else f"{hours:g} hours"
        if newest_ms is None:
            if asked_hours:
                text = f"no backup is recorded, and zkstore.backupWarningHours expects one every {period}"
                yield HealthWarning(WarningKind.BACKUP, text)
        elif hours and self._replica.time_ms - newest_ms > hours * _HOUR_MS:
            text = (
                f"the newest backup is of {_time_text(newest_ms)}, more than {period} ago (zkstore.backupWarningHours)"
            )
            yield HealthWarning(WarningKind.BACKUP, text, time_ms=newest_ms)

    def _of_certificates(self, days: float) -> Iterator[HealthWarning]:
        return expiry_warnings(self.certificates, self._replica.time_ms, days)

    def _of_clients(self, *, shows_names: bool, is_for_log: bool) -> Iterator[HealthWarning]:
        now_ms = self._replica.time_ms
        days = self._config().certificate_warning_days
        if self.clients is None or not days:
            return
        expiring = self.clients.expiring(now_ms + days * _DAY_MS, takes_ended=is_for_log)
        named = expiring[:NAMED_MAX] if shows_names else []
        for time_ms, name in named:
            text = (
                f"the certificate of the client {_shown(name)} {'expires' if time_ms > now_ms else 'expired'} at"
                f" {_time_text(time_ms)}; give it a new one, or it cannot connect again"
            )
            yield HealthWarning(WarningKind.CERTIFICATE, text, time_ms=time_ms)
        if len(named) < len(expiring):
            text = f"the certificates of {'more' if named else 'some'} clients expire soon, or have expired"
            first_unnamed_ms, _ = expiring[len(named)]
            yield HealthWarning(WarningKind.CERTIFICATE, text, time_ms=first_unnamed_ms)

    def _of_znodes(
        self, kind: WarningKind, sizes: Mapping[bytes, int], identities: tuple[Identity, ...] | None
    ) -> Iterator[HealthWarning]:
        what = size_warnings.VALUE if kind is WarningKind.LARGE_VALUE else size_warnings.LIST
        limit_bytes = self._config().frame_bytes_max
        named: list[bytes] = []
        if identities is not None:
            largest_first = sorted(sizes, key=lambda path: (-sizes[path], path))
            named += islice((path for path in largest_first if self._may_know(path, identities)), NAMED_MAX)

        for path in named:
            text = size_warnings.of_znode(what, path, sizes[path], limit_bytes)
            yield HealthWarning(kind, text, text_of(path), sizes[path], subject=shorten(text_of(path)))
        if others := len(sizes) - len(named):
            text = size_warnings.of_rest(what, others, limit_bytes, follows_named=bool(named))
            yield HealthWarning(kind, text, znodes=others, subject="others")

    def _may_know(self, path: bytes, identities: tuple[Identity, ...]) -> bool:
        if acls.has_super(identities):
            return True
        while self._replica.allows(self._replica.tree.acl(path), acls.READ, identities):
            if path == ROOT:
                return True
            path = parent_of(path)
        return False


def expiry_warnings(by_port: Mapping[str, Certificates | None], now_ms: int, days: float) -> Iterator[HealthWarning]:
    """Yield a warning for each certificate and revocation list that has expired, or does so within these days."""
    ports: dict[Expiry, list[str]] = {}
    needed: set[Expiry] = set()
    for port, certificates in by_port.items():
        if certificates is None:
            continue
        trust = certificates.trust
        needed.update(trust.expiries)
        # `expiries` concern the certificates and lists that the port needs. Any other trusted authority gets a warning
        # only until it expires, because trust stores often keep authorities that have expired long ago.
        for expiry in {*trust.expiries, *(each for each in trust.authorities if each.time_ms > now_ms)}:
            if expiry.time_ms - now_ms < days * _DAY_MS:
                ports.setdefault(expiry, []).append(port)

    for expiry, (*others, last) in sorted(ports.items()):
        where = f"{', '.join(others)} and {last} ports" if others else f"{last} port"
        when = f"{'expires' if expiry.time_ms > now_ms else 'expired'} at {_time_text(expiry.time_ms)}"
        name = _shown(expiry.subject)
        if expiry.is_list:
            text = (
                f"the revocation list of {name} {when}; renew it for the {where}, or all certificates of that authority"
                " are refused"
            )
        elif expiry in needed:
            text = f"the certificate {name} {when}; renew it for the {where}"
        else:
            text = (
                f"the trusted authority {name} {when}; renew it for the {where}, or remove it if nobody has its"
                " certificates"
            )
        yield HealthWarning(WarningKind.CERTIFICATE, text, time_ms=expiry.time_ms)


def _shown(name: str) -> str:
    return escape_line(shorten(name))


def _time_text(time_ms: int) -> str:
    return f"{datetime.fromtimestamp(time_ms // 1000, UTC):%Y-%m-%d %H:%M} UTC"
