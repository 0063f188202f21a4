"""Queries an ensemble's servers with four-letter words, and compares their responses.

Only `srvr` is allowed on every server. If `mntr`, `hash` and `dirs` are not in 4lw.commands.whitelist, a local server
is queried on its HTTP port instead. For a remote server, those fields stay empty. Likewise, only a local server names
what it warns of; `mntr` has the numbers.
"""

from __future__ import annotations

import json
import re
import ssl
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

import trio

from zkstore.cli.common import connect_errors
from zkstore.cli.common.admin_ports import AdminPort
from zkstore.client.connect_string import Address
from zkstore.common.ipv6_zones import with_numeric_zone
from zkstore.model import zxid as zxids
from zkstore.native import ExtensionState
from zkstore.server.health.kinds import WarningKind

NOT_SERVING: Final = "not serving: it has no leader, or its disk takes no writes; its log says which"

ONLY_TLS: Final = "this port speaks only TLS; add --tls, or --ca and --cert"

_NO_RESPONSE: Final = "no answer"
_NOT_LISTED: Final = "not in the whitelist"
_WORDS: Final = ("srvr", "mntr", "hash", "dirs")
_RESPONSE_BYTES_MAX: Final = 16 << 20
_RECEIVE_BYTES: Final = 1 << 16
_ZKSTORE_ONLY: Final = re.compile("zk_(version_|downgrade_|ensemble_version|can_go_back)")
"""Metrics about a zkstore ensemble. They do not apply to an observer of an Apache ensemble."""

_RELEASE: Final = re.compile(r"-zkstore-([^\s,]+)")

_UNNAMED_WARNINGS: Final = {
    WarningKind.BACKUP: "there is no recent backup (zkstore.backupWarningHours)",
    WarningKind.CERTIFICATE: "a certificate expires soon, or has expired; the log names it",
    WarningKind.DAMAGE: "a file was found damaged; the log says whether it is repaired",
    WarningKind.LARGE_VALUE: "values near jute.maxbuffer, where clients fail: {}; the log names them",
    WarningKind.LARGE_LIST: "lists of children near jute.maxbuffer, where clients fail: {}; the log names them",
    WarningKind.FORK: "the histories of some servers have forked; their logs name the cure",
}


@dataclass(slots=True)
class SurveyedServer:
    """One server's status. A field is None if the server did not report it.

    Attributes:
        trouble: why the server gave no status. If set, the other fields are empty.
        mode: leader, follower, observer, standalone or read-only.
        zxid: the last zxid that it has applied.
        lag: how many txns it was behind the leader, or None if that cannot be computed.
        history_bytes, history_bytes_max: the disk space that its history uses, and the budget for it.
        history_zxid, history_s: the oldest zxid in its history, and that zxid's age.
        digests: its tree's digests, by zxid.
        agrees: whether its digest equals the leader's at their last common zxid, or None if they have none.
        release: the zkstore release that it runs.
        version_least, version_most: the range of ensemble versions that it supports.
        version_held: whether it holds the ensemble at its current version (zkstore.upgradeHold).
        downgrade_ordered: whether `zkstore downgrade` holds the ensemble at the lower version.
        ensemble_version: the format version that the ensemble may write.
        can_go_back: whether servers can be rolled back to release 0.1.0.
        voters: the number of voters in its ensemble.
        compiled, extension: whether it uses the C extension, and the extension's state, which says why not.
        data_dir: its data directory, if the server was found on this machine.
        refused_words: the four-letter words that its whitelist lacks.
        warnings: as the admin command `warnings` returns them. From `mntr`, each has only `kind` and `message`.
    """

    address: str
    trouble: str | None = None
    mode: str | None = None
    epoch: int | None = None
    zxid: int | None = None
    lag: int | None = None
    agrees: bool | None = None
    sessions: int | None = None
    connections: int | None = None
    disk_bytes: int | None = None
    history_bytes: int | None = None
    history_bytes_max: int | None = None
    history_zxid: int | None = None
    history_s: int | None = None
    release: str | None = None
    version_least: int | None = None
    version_most: int | None = None
    version_held: bool | None = None
    downgrade_ordered: bool | None = None
    ensemble_version: int | None = None
    can_go_back: bool | None = None
    voters: int | None = None
    compiled: bool | None = None
    extension: ExtensionState | None = None
    data_dir: str | None = None
    refused_words: list[str] | None = None
    warnings: list[dict[str, Any]] | None = None
    digests: dict[int, str] = field(default_factory=dict, repr=False)


class Survey(NamedTuple):
    """The status of a group of servers, and one line for each problem that was found."""

    servers: list[SurveyedServer]
    findings: list[str]


async def survey(
    addresses: Sequence[Address],
    tls: ssl.SSLContext | None,
    timeout_s: float,
    http_ports: Mapping[Address, AdminPort] | None = None,
    may_lack_leader: bool = False,
    tls_ports: Collection[Address] = (),
) -> Survey:
    """Query all servers concurrently, falling back to `http_ports` for words that are not whitelisted.

    `may_lack_leader` means that the addresses need not cover the whole ensemble. `tls_ports` are known to speak only
    TLS, so without `tls` their servers are queried by HTTP alone.
    """
    replies: dict[Address, SurveyedServer] = {}

    async def query(address: Address) -> None:
        is_closed = tls is None and address in tls_ports
        replies[address] = await _query_server(address, tls, timeout_s, (http_ports or {}).get(address), is_closed)

    async with trio.open_nursery() as nursery:
        for address in addresses:
            nursery.start_soon(query, address)
    servers = [replies[address] for address in addresses]
    findings = compare(servers, may_lack_leader=may_lack_leader)
    if tls is None and all((server.trouble or "").startswith(_NO_RESPONSE) for server in servers):
        findings.append("if these ports speak TLS, add --tls: a TLS port does not answer plain text")
    return Survey(servers, findings)


async def _query_server(
    address: Address, tls: ssl.SSLContext | None, timeout_s: float, http: AdminPort | None, is_closed: bool
) -> SurveyedServer:
    words = dict.fromkeys(_WORDS, _NOT_LISTED)
    try:
        with trio.fail_after(timeout_s):
            for word in () if is_closed else _WORDS:
                words[word] = await _send_command(address, tls, word)
    except trio.TooSlowError:
        return SurveyedServer(str(address), f"{_NO_RESPONSE} within {timeout_s:g} s")
    except (OSError, UnicodeError, trio.BrokenResourceError) as error:  # UnicodeError: an invalid host name.
        return SurveyedServer(str(address), connect_errors.describe(error))
    warnings = None
    if http is not None:
        with trio.move_on_after(timeout_s), suppress(OSError, trio.BrokenResourceError, ValueError, LookupError):
            warnings = (await admin_command(http, "warnings")).get("warnings")
            for word in [word for word in _WORDS if _NOT_LISTED in words[word]]:
                words[word] = _as_word(word, await admin_command(http, word))
    if is_closed and words["srvr"] == _NOT_LISTED:
        return SurveyedServer(str(address), ONLY_TLS)
    server = read(str(address), words)
    if warnings is not None:
        server.warnings = warnings
    return server


async def admin_command(port: AdminPort, name: str) -> dict[str, Any]:
    """Run an admin command as the server's owner. Raises OSError, trio.BrokenResourceError and ValueError."""
    tls = None
    if port.is_secure:  # The kernel has said who listens there, which proves more than a certificate would.
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    request = f"GET /commands/{name} HTTP/1.0\r\nHost: {port.address}\r\nAuthorization: Bearer {port.token}\r\n\r\n"
    reply = await _send_command(port.address, tls, request)
    fields: dict[str, Any] = json.loads(reply.partition("\r\n\r\n")[2])
    return fields


def _as_word(word: str, fields: Mapping[str, Any]) -> str:
    """Convert an admin command's JSON response to the output of the four-letter word with the same name."""
    if fields.get("error"):
        return str(fields["error"])
    if word == "srvr":
        stats = fields["server_stats"]
        connections = stats["num_alive_client_connections"] + 1  # The word counts its own connection.
        return (
            f"Zookeeper version: {fields['version']}\nConnections: {connections}\n"
            f"Zxid: {stats['last_processed_zxid']:#x}\nMode: {stats['server_state']}\n"
        )
    if word == "hash":
        return "".join(f"{each['zxid']:x}: {each['digest']}\n" for each in fields["digests"])
    form = "zk_{}\t{}\n" if word == "mntr" else "{}: {}\n"
    return "".join(form.format(*field) for field in fields.items())


async def _send_command(address: Address, tls: ssl.SSLContext | None, word: str) -> str:
    """Send one command on a new connection, and read until the server closes it. Raises OSError."""
    stream: trio.abc.Stream = await trio.open_tcp_stream(with_numeric_zone(address.host), address.port)
    if tls is not None:
        stream = trio.SSLStream(stream, tls, server_hostname=address.host, https_compatible=True)
    reply = bytearray()
    try:
        await stream.send_all(word.encode())
        while chunk := await stream.receive_some(_RECEIVE_BYTES):
            reply += chunk
            if len(reply) > _RESPONSE_BYTES_MAX:
                raise OSError(f"its response to {word} is too long; is it a ZooKeeper server?")
    finally:
        await trio.aclose_forcefully(stream)
    return reply.decode("utf-8", "replace")


# --- parsing and comparing the responses ----------------------------------------------------------


def read(address: str, words: Mapping[str, str]) -> SurveyedServer:
    """Parse one server's responses, which are keyed by four-letter word."""
    srvr = dict(line.split(": ", 1) for line in words["srvr"].splitlines() if ": " in line)
    if "Mode" not in srvr:
        reply = " ".join(words["srvr"].split())
        is_idle = "not currently serving" in reply
        return SurveyedServer(address, NOT_SERVING if is_idle else f"no ZooKeeper server: it said {reply[:40]!r}")
    mntr = dict(line.split("\t", 1) for line in words["mntr"].splitlines() if "\t" in line)
    agrees = None
    if mntr.get("zk_observes_apache") == "1":
        mntr = {name: value for name, value in mntr.items() if not _ZKSTORE_ONLY.match(name)}
        # The observer itself compares its tree with the leader's after each txn. It does not report whether a mismatch
        # was repaired later, so a mismatch leaves the result unknown.
        agrees = (_boolean(mntr.get("zk_digests_compared")) and not _boolean(mntr.get("zk_digests_differing"))) or None
    dirs = dict(line.split(": ", 1) for line in words["dirs"].splitlines() if ": " in line)
    sizes = [_number(dirs.get(name)) for name in ("datadir_size", "logdir_size")]
    zxid = _number(srvr.get("Zxid"), 16)
    epoch = _number(mntr.get("zk_epoch"))
    if epoch is None and zxid is not None and srvr["Mode"] != "standalone":
        epoch = zxids.epoch_of(zxid)
    extension = next((state for state in ExtensionState if f"zk_{state}_zkstore_extension" in mntr), None)
    return SurveyedServer(
        address=address,
        mode=srvr["Mode"].strip(),
        epoch=epoch,
        zxid=zxid,
        agrees=agrees,
        sessions=_number(mntr.get("zk_global_sessions")),
        connections=_number(srvr.get("Connections")),
        disk_bytes=None if None in sizes else sum(size or 0 for size in sizes),
        history_bytes=_number(mntr.get("zk_history_used_bytes")),
        history_bytes_max=_number(mntr.get("zk_history_budget_bytes")),
        history_zxid=_number(mntr.get("zk_history_oldest_zxid")),
        history_s=_number(mntr.get("zk_history_seconds")),
        release=release[1] if (release := _RELEASE.search(srvr.get("Zookeeper version", ""))) else None,
        version_least=_number(mntr.get("zk_version_least")),
        version_most=_number(mntr.get("zk_version_most")),
        version_held=_boolean(mntr.get("zk_version_held")),
        downgrade_ordered=_boolean(mntr.get("zk_downgrade_ordered")),
        ensemble_version=_number(mntr.get("zk_ensemble_version")),
        can_go_back=_boolean(mntr.get("zk_can_go_back")),
        voters=_number(mntr.get("zk_quorum_size")),
        compiled=None if extension is None else extension is ExtensionState.USED,
        extension=extension,
        refused_words=[word for word in _WORDS if _NOT_LISTED in words[word]],
        warnings=_counted_warnings(mntr),
        digests=_digests(words["hash"]),
    )


def _counted_warnings(mntr: Mapping[str, str]) -> list[dict[str, Any]] | None:
    counts = {kind: _number(mntr.get(f"zk_{kind}_zkstore_warnings")) for kind in WarningKind}
    if None in counts.values():
        return None
    return [{"kind": kind, "message": _UNNAMED_WARNINGS[kind].format(count)} for kind, count in counts.items() if count]


def _number(text: str | None, base: int = 10) -> int | None:
    try:
        return None if text is None else int(text, base)
    except ValueError:
        return None


def _boolean(text: str | None) -> bool | None:
    number = _number(text)
    return None if number is None else bool(number)


def _digests(text: str) -> dict[int, str]:
    by_zxid = {}
    for line in text.splitlines():
        at, colon, digest = line.partition(": ")
        zxid = _number(at, 16)
        if colon and zxid is not None and digest.isdecimal():
            by_zxid[zxid] = digest
    return by_zxid


def compare(servers: Sequence[SurveyedServer], *, may_lack_leader: bool = False) -> list[str]:
    """Set each server's `lag` and `agrees`, and return one line for each problem."""
    findings = [f"{server.address}: {server.trouble}" for server in servers if server.trouble]
    serving = [server for server in servers if server.trouble is None]
    leaders = [server for server in serving if server.mode == "leader"]
    if len(leaders) > 1:
        findings.append(
            "several servers lead: " + ", ".join(f"{each.address} (epoch {each.epoch})" for each in leaders)
        )
    standalone = [server for server in serving if server.mode == "standalone"]
    learner_modes = (
        ("observer", "follower") if may_lack_leader else ("observer",)
    )  # These modes imply that a leader exists.
    has_unlisted_leader = bool(serving) and all(server.mode in learner_modes for server in serving)
    has_answers = any(server.trouble in (None, NOT_SERVING) for server in servers)  # A silent server may well lead.
    if has_answers and not leaders and not has_unlisted_leader and (not standalone or len(servers) > 1):
        findings.append("none of these servers leads")
    findings += [
        f"{server.address}: has lost its leader, and serves only reads, which may be stale"
        for server in serving
        if server.mode == "read-only"
    ]
    if standalone and len(servers) > 1:
        findings.append("no ensemble: " + ", ".join(server.address for server in standalone) + " runs standalone")
    if serving:
        reference = max(leaders, key=lambda leader: leader.epoch or 0) if leaders else serving[0]
        for server in serving:
            _compare(server, reference)
        findings += [
            f"{server.address}: its tree differs from that of {reference.address}"
            for server in serving
            if server.agrees is False
        ]
    return findings


def _compare(server: SurveyedServer, reference: SurveyedServer) -> None:
    common = server.digests.keys() & reference.digests.keys()
    if common:
        server.agrees = server.digests[max(common)] == reference.digests[max(common)]
    if server.zxid is None or reference.zxid is None or reference.mode == "standalone":
        return
    if server.zxid == reference.zxid:
        server.lag = 0
    elif zxids.epoch_of(server.zxid) == zxids.epoch_of(reference.zxid):
        server.lag = max(0, reference.zxid - server.zxid)
