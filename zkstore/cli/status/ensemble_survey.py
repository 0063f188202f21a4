"""Queries an ensemble's servers, and compares their responses.

A zkstore server reports on all its members (`member_reports`), and `server.health.judgement` finds the faults. The
four-letter words cover Apache's servers and older releases, and give the figures to a caller on another machine. Only
`srvr` is allowed on every server; without `mntr`, `hash` and `dirs` in 4lw.commands.whitelist, some fields stay empty.
"""

from __future__ import annotations

import ssl
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

import trio

from zkstore.cli.common import connect_errors
from zkstore.cli.common.admin_ports import AdminClient, AdminPort, hosts_of
from zkstore.cli.status import member_reports
from zkstore.cli.status.member_reports import FAILURES, RecoveringError, Report, admin_command, send_command
from zkstore.cli.status.word_responses import (
    NO_LEADER,
    NOT_LISTED,
    NOT_SERVING,
    READ_ONLY,
    WORDS,
    SurveyedServer,
    as_srvr,
    as_word,
    compare,
    read,
)
from zkstore.client import connect_string
from zkstore.client.connect_string import Address
from zkstore.errors import ConfigError
from zkstore.server.health.judgement import Fault, Health, judge_reports

ONLY_TLS: Final = "this port speaks only TLS; add --tls, or --ca and --cert"

_NO_RESPONSE: Final = "no answer"
_OLD_RELEASES: Final = ("0.1.0", "0.2.0", "0.3.0", "0.4.0")
_RECOVERING: Final = "it is still starting: it loads its data, or waits for the others to replace it"
_HANGS: Final = "its process runs, so check that it is not stopped, swapping, or waiting for a disk"
_WITHOUT_LEADER: Final = "not serving"


class Survey(NamedTuple):
    """The status of a group of servers.

    Attributes:
        findings: one line for each problem, including the faults of `health`.
        health, reports: the judgement, and what it rests on, by server id. None and empty if no server has reported.
        contradictions: the findings that make the judgement doubtful.
    """

    servers: list[SurveyedServer]
    findings: list[str]
    health: Health | None = None
    reports: Mapping[int, Report] = {}
    contradictions: Sequence[str] = ()

    def line_of(self, fault: Fault) -> str:
        """Return a fault's server and cause."""
        if fault.server_id is None:
            return fault.cause
        if self.health is not None and not self.health.votings:
            return f"{self.servers[0].address}: {fault.cause}"
        shown = (each.address for each in self.servers if each.server_id == fault.server_id)
        name = next(shown, None) or _name_of(self.reports.get(fault.server_id, {"server_id": fault.server_id}))
        who = f"server {fault.server_id}"
        return f"{who if name == who else f'{who} ({name})'}: {fault.cause}"


async def survey(
    addresses: Sequence[Address],
    tls: ssl.SSLContext | None,
    timeout_s: float,
    http_ports: Mapping[Address, AdminPort] | None = None,
    shows_all: bool = False,
    tls_ports: Collection[Address] = (),
    probes: bool = False,
    login: AdminClient | None = None,
) -> Survey:
    """Query all servers concurrently. Those with `http_ports` run on this machine.

    `shows_all` adds a row for each other member. `tls_ports` speak only TLS, so without `tls` their servers are
    queried by HTTP alone. For `probes`, see `facts.PROBE`. `login` asks servers elsewhere for their details.
    """
    queries = [
        _Query(each, tls, timeout_s, (http_ports or {}).get(each), tls is None and each in tls_ports, probes, login)
        for each in addresses
    ]
    await _run_all(queries)
    old_members = {each["server_id"]: each for query in queries for each in query.old_members}
    reports = member_reports.merged(
        each.reports for each in queries if each.server.server_id is not None or len(queries) == 1
    )
    with trio.move_on_after(timeout_s):
        await _identify(queries, reports)
    servers = [_completed(each.server, reports) for each in queries]
    if shows_all and any(each.server_id is not None for each in servers):
        rows, of_upgraded = await _other_members(queries, reports or old_members)
        servers += rows
        reports = reports or {key: old_members.get(key, {}) | each for key, each in of_upgraded.items()}
    found = Survey(servers, [], judge_reports(list(reports.values())) if reports else None, reports)
    found = found._replace(contradictions=list(_contradictions(queries)))
    found.findings.extend(_findings(found, queries, may_lack_leader=shows_all))
    if tls is None and not http_ports and all((each.trouble or "").startswith(_NO_RESPONSE) for each in servers):
        found.findings.append("if these ports speak TLS, add --tls: a TLS port does not answer plain text")
    differing = [f"the tree of {each.address} differs from the leader's" for each in servers if each.agrees is False]
    return found._replace(contradictions=[*found.contradictions, *differing])


async def ask_mode(address: Address, tls: ssl.SSLContext | None, timeout_s: float) -> SurveyedServer:
    """Send only `srvr`, for which a server waits for no other."""
    query = _Query(address, tls, timeout_s)
    await query.ask_words(("srvr",))
    return query.server


@dataclass
class _Query:
    """Asks one server. `is_closed` means that its client port cannot be used.

    Attributes:
        port_trouble: why its client port has not answered.
        old_members: what a local server of release 0.4.0 knows of the other members.
    """

    address: Address
    tls: ssl.SSLContext | None
    timeout_s: float
    http: AdminPort | None = None
    is_closed: bool = False
    probes: bool = False
    login: AdminClient | None = None

    def __post_init__(self) -> None:
        self.server = SurveyedServer(str(self.address), ONLY_TLS)
        self.reports: list[Report] = []
        self.old_members: list[Report] = []
        self.port_trouble = ""
        self._words = dict.fromkeys(WORDS, NOT_LISTED)

    async def run(self) -> None:
        if not self.is_closed:
            await self.ask_words(WORDS)
        if self.http is not None:
            await self._ask_http(self.http)
        is_current = self.server.release not in (None, *_OLD_RELEASES)
        if not self.reports and not self.is_closed and (is_current or self.server.trouble == NOT_SERVING):
            self.reports = await member_reports.by_word(self.address, self.tls, self.timeout_s, probes=self.probes)
            if is_current and not self.reports:
                self.server.symptoms.append("it has not reported on its health; try again, or raise --timeout-ms")
            if self.reports and self.login is not None:
                self.reports = await trio.to_thread.run_sync(
                    member_reports.with_details, self.reports, self.address, self.login
                )
        for own in (each for each in self.reports if each["is_own"]):
            if self.server.trouble or "warnings" in own:
                self.server = _from_report(str(self.address), own)
            self.server.server_id = own["server_id"] if "votings" in own["facts"] else None
            self.server.symptoms.clear()

    async def ask_words(self, words: Sequence[str]) -> None:
        try:
            with trio.fail_after(self.timeout_s):
                for word in words:
                    self._words[word] = await send_command(self.address, self.tls, word)
        except trio.TooSlowError:
            self.port_trouble = f"{_NO_RESPONSE} within {self.timeout_s:g} s"
        except (OSError, UnicodeError, trio.BrokenResourceError) as error:  # UnicodeError: an invalid host name.
            self.port_trouble = connect_errors.describe(error)
        name = str(self.address)
        self.server = SurveyedServer(name, self.port_trouble) if self.port_trouble else read(name, self._words)

    async def _ask_http(self, http: AdminPort) -> None:
        try:
            self.reports = await member_reports.by_http(http, self.timeout_s, probes=self.probes)
        except RecoveringError:
            self.server.trouble = _RECOVERING
            return
        if self.reports:
            return
        if self.port_trouble:
            self.server.symptoms += [_HANGS] * self.port_trouble.startswith(_NO_RESPONSE)
            return
        with trio.move_on_after(2 * self.timeout_s), suppress(*FAILURES):
            for word in [word for word in WORDS if NOT_LISTED in self._words[word]]:
                self._words[word] = as_word(word, await admin_command(http, word))
            self.server = read(str(self.address), self._words)
            self.server.warnings = (await admin_command(http, "warnings"))["warnings"]
            own_id = (await admin_command(http, "zabstate"))["myid"]
            members = (await admin_command(http, "top?servers=all&minute=0"))["servers"]
            self.server.server_id, self.old_members = own_id, [each for each in members if "name" in each]


async def _run_all(queries: Sequence[_Query]) -> None:
    async with trio.open_nursery() as nursery:
        for query in queries:
            nursery.start_soon(query.run)


async def _identify(queries: Sequence[_Query], reports: Mapping[int, Report]) -> None:
    """Find the ids of the servers that have not reported for themselves. This may wait for DNS."""
    taken = {each.server.server_id for each in queries}
    free = {server_id: each for server_id, each in reports.items() if server_id not in taken}
    for server in (each.server for each in queries if not each.reports and each.server.server_id is None):
        if (
            free
            and len(ids := await trio.to_thread.run_sync(members_at, server.address, free, abandon_on_cancel=True)) == 1
        ):
            server.server_id = ids.pop()


def members_at(name: str, reports: Mapping[int, Report]) -> set[int]:
    """Return the members that a host or a client address may stand for. Raises ConfigError."""
    wanted = connect_string.parse(name).addresses[0]
    has_port = name.endswith(f":{wanted.port}")
    hosts = {
        server_id: host
        for server_id, each in reports.items()
        if (host := each.get("host") or (_address_of(each) or Address("", 0)).host)
        and (not has_port or (_address_of(each) or wanted).port == wanted.port)
    }
    if same := {server_id for server_id, host in hosts.items() if host == wanted.host}:
        return same
    meant = hosts_of(wanted) if hosts else set()
    return {server_id for server_id, host in hosts.items() if meant & hosts_of(Address(host, wanted.port))}


def _address_of(report: Report) -> Address | None:
    name = report.get("name", "server ")
    with suppress(ConfigError):
        return None if name.startswith("server ") else connect_string.parse(name).addresses[0]
    return None


def _name_of(report: Report) -> str:
    return str(_address_of(report) or report.get("host") or f"server {report['server_id']}")


async def _other_members(
    asked: Sequence[_Query], known: Mapping[int, Report]
) -> tuple[list[SurveyedServer], dict[int, Report]]:
    """Return the rows of the members that were not asked, and any reports that they give.

    An older release passes no figures on, so then their client ports are asked.
    """
    shown = {each.server.server_id for each in asked}
    rows = {key: _from_report(_name_of(each), each) for key, each in known.items() if key not in shown}
    queries = {
        key: replace(asked[0], address=address, http=None)
        for key, row in rows.items()
        if row.zxid is None and row.trouble is None and (address := _address_of(known[key]))
    }
    await _run_all(list(queries.values()))
    for key, query in queries.items():
        if query.server.trouble in (None, NOT_SERVING):
            rows[key] = query.server
    for key, row in rows.items():
        row.server_id = key
    return list(rows.values()), member_reports.merged(each.reports for each in queries.values())


def _completed(server: SurveyedServer, reports: Mapping[int, Report]) -> SurveyedServer:
    """Return a server's row, with the figures that another member has passed on if its whitelist withholds them."""
    report = {} if server.server_id is None else reports.get(server.server_id, {})
    if server.refused_words and "figures" in report:
        return replace(_from_report(server.address, report), server_id=server.server_id)
    return server


def _from_report(address: str, report: Report) -> SurveyedServer:
    if "trouble" in report and "facts" not in report:
        return SurveyedServer(address, report["trouble"])
    mode, figures = report.get("facts", report).get("mode"), report.get("figures")
    if mode in ("looking", _WITHOUT_LEADER):
        return SurveyedServer(address, _WITHOUT_LEADER, warnings=report.get("warnings"))
    if figures is None:
        return SurveyedServer(address, mode=mode or None, warnings=report.get("warnings"))
    words = {
        "srvr": as_srvr(figures["version"], figures["connections"], figures["zxid"], mode),
        "mntr": as_word("mntr", figures["mntr"]),
        "hash": "".join(f"{zxid:x}: {digest}\n" for zxid, digest in figures["digests"]),
        "dirs": "",
    }
    return replace(read(address, words), disk_bytes=figures["disk_bytes"], warnings=report["warnings"], symptoms=[])


def _contradictions(queries: Sequence[_Query]) -> Iterator[str]:
    """Yield a line for each id under which different servers have answered."""
    first: dict[int, tuple[Address, str]] = {}
    for query in queries:
        for own in (each for each in query.reports if each["is_own"] and query.server.server_id is not None):
            address, run_id = first.setdefault(own["server_id"], (query.address, own["facts"].get("run_id")))
            if run_id != own["facts"].get("run_id"):
                yield f"{address} and {query.address} both have the id {own['server_id']}: a clone, or two ensembles"


def _findings(found: Survey, queries: Sequence[_Query], *, may_lack_leader: bool) -> Iterator[str]:
    health, servers = found.health, found.servers
    symptoms = [f"{each.address}: {symptom}" for each in servers for symptom in each.symptoms]
    if health is None:
        yield from (*compare(servers, may_lack_leader=may_lack_leader), *symptoms)
        return
    # The faults say the same as these lines, with the cause.
    at_fault = {fault.server_id for fault in health.faults}
    silent = {each.server.address for each in queries if each.port_trouble and not each.reports}
    explained = {NO_LEADER} if health.faults or health.leader_id is not None else set()
    for server in servers:
        if (server.server_id in at_fault or not health.votings) and server.address not in silent:
            explained |= {f"{server.address}: {server.trouble}", f"{server.address}: {READ_ONLY}"}
    yield from (line for line in compare(servers, may_lack_leader=True) if line not in explained)
    yield from map(found.line_of, health.faults)
    yield from (*found.contradictions, *symptoms)
    for query in queries:
        if query.port_trouble and any(each["is_own"] and "refusal" not in each["facts"] for each in query.reports):
            yield (
                f"{query.address}: it runs, but its client port has failed this command ({query.port_trouble});"
                " check maxClientCnxns, `zkstore limits`, the firewall and the TLS options"
            )
