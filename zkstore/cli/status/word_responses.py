"""Parses the servers' responses to four-letter words, and compares them."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from zkstore.model import zxid as zxids
from zkstore.native import ExtensionState
from zkstore.server.health.facts import LATE_MS
from zkstore.server.health.kinds import WarningKind

NOT_SERVING: Final = "not serving: it has no leader, or its disk takes no writes; its log says which"
NOT_LISTED: Final = "not in the whitelist"
WORDS: Final = ("srvr", "mntr", "hash", "dirs")
NO_LEADER: Final = "none of these servers leads"
READ_ONLY: Final = "has lost its leader, and serves only reads, which may be stale"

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
        server_id: its id, if it is known as a member of a zkstore ensemble.
        symptoms: the faults that show in its `mntr`. They matter for a server that reports no facts.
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
    server_id: int | None = None
    symptoms: list[str] = field(default_factory=list, repr=False)
    digests: dict[int, str] = field(default_factory=dict, repr=False)


def as_srvr(version: str, clients: int, zxid: int, mode: str) -> str:
    """Return the output of `srvr`, which counts its own connection besides the clients'."""
    return f"Zookeeper version: {version}\nConnections: {clients + 1}\nZxid: {zxid:#x}\nMode: {mode}\n"


def as_word(word: str, fields: Mapping[str, Any]) -> str:
    """Convert an admin command's JSON response to the output of the four-letter word with the same name."""
    if fields.get("error"):
        return str(fields["error"])
    if word == "srvr":
        stats = fields["server_stats"]
        names = "num_alive_client_connections", "last_processed_zxid", "server_state"
        return as_srvr(fields["version"], *(stats[name] for name in names))
    if word == "hash":
        return "".join(f"{each['zxid']:x}: {each['digest']}\n" for each in fields["digests"])
    form = "zk_{}\t{}\n" if word == "mntr" else "{}: {}\n"
    return "".join(form.format(*field) for field in fields.items())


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
        refused_words=[word for word in WORDS if NOT_LISTED in words[word]],
        warnings=_counted_warnings(mntr),
        symptoms=list(_symptoms(srvr["Mode"].strip(), mntr)),
        digests=_digests(words["hash"]),
    )


def _symptoms(mode: str, mntr: Mapping[str, str]) -> Iterator[str]:
    voters, followers = _number(mntr.get("zk_quorum_size")), _number(mntr.get("zk_synced_followers"))
    if mode == "leader" and voters is not None and followers is not None and followers + 1 < voters:
        yield f"it leads, but only {followers + 1} of {voters} voters are in sync"
    wait_s = mntr.get("zk_zkstore_disk_wait_seconds", "").partition(".")[0]
    if (_number(wait_s) or 0) * 1000 >= LATE_MS:
        yield f"its disk has stored nothing for {wait_s} s"


def _counted_warnings(mntr: Mapping[str, str]) -> list[dict[str, Any]] | None:
    counts = {kind: _number(mntr.get(f"zk_{kind}_zkstore_warnings")) for kind in WarningKind}
    if all(count is None for count in counts.values()):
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
        findings.append(NO_LEADER)
    findings += [f"{server.address}: {READ_ONLY}" for server in serving if server.mode == "read-only"]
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
