"""Queries an ensemble's servers, and compares their responses.

A zkstore server reports on all its members (`query`), and `server.health.judgement` finds the faults. The
four-letter words cover Apache's servers and older releases, and give the figures to a caller on another machine. Only
`srvr` is allowed on every server; without `mntr`, `hash` and `dirs` in 4lw.commands.whitelist, some fields stay empty.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final, NamedTuple

import trio

from zkstore.client import connect_string
from zkstore.client.connect_string import Address
from zkstore.client.profile import TLS_PORT
from zkstore.control import local_servers
from zkstore.control.admin_ports import DEFAULT_PORT, AdminPort, hosts_of, port_of, server_at
from zkstore.control.local_servers import RunningServer
from zkstore.control.status.findings import Finding, Kind
from zkstore.control.status.member_status import Fields, MemberStatus, Said, compare, from_report
from zkstore.control.status.query import Access, Query
from zkstore.errors import ConfigError
from zkstore.net import local_sockets
from zkstore.server.health.judgement import Health, judge_reports, lags_of

DEFAULT_ADDRESS: Final = Address("localhost", 2181)
DEFAULT_TLS_ADDRESS: Final = Address("localhost", TLS_PORT)

_TRY_TLS: Final = "if these ports speak TLS, add --tls: a TLS port does not answer plain text"
_CHECK_PORT: Final = "check maxClientCnxns, `zkstore limits`, the firewall and the TLS options"


class Survey(NamedTuple):
    """The status of a group of servers.

    Attributes:
        findings: all problems, including the faults of `health`.
        health, reports: the judgement, and what it rests on, by server id. None and empty if no server has reported.
    """

    servers: list[MemberStatus]
    findings: list[Finding]
    health: Health | None = None
    reports: Mapping[int, Fields] = {}

    @property
    def contradictions(self) -> list[str]:
        """What makes the judgement doubtful."""
        clones = [each.text for each in self.findings if each.kind is Kind.CLONE]
        differing = [each.server for each in self.findings if each.kind is Kind.TREE_DIFFERS]
        return clones + [f"the tree of {name} differs from the leader's" for name in differing]


def survey_all(named: Sequence[Address], access: Access) -> list[Survey]:
    """Survey the named servers, or else each ensemble and each standalone server on this machine."""
    here, is_secure = local_servers.running(), access.tls is not None
    groups = [{address: server_at(address, here) for address in named}] if named else _local_groups(here, is_secure)
    return [trio.run(survey, group, access, not named) for group in groups or [{DEFAULT_ADDRESS: None}]]


def _local_groups(here: Sequence[RunningServer], is_secure: bool) -> list[dict[Address, RunningServer | None]]:
    """Group this machine's servers by ensemble, sorted by port."""
    groups: list[dict[Address, RunningServer | None]] = []
    for servers in local_servers.by_ensemble(here):
        at = {Address(*address): each for each in servers if (address := each.client_address(is_secure=is_secure))}
        if at:
            groups.append({address: at[address] for address in sorted(at)})
    if local_sockets.listens_on_loopback(DEFAULT_ADDRESS.port) and server_at(DEFAULT_ADDRESS, here) is None:
        groups.append({DEFAULT_ADDRESS: None})  # Apache ZooKeeper, an older release, or another user's server
    if not groups and local_sockets.listens_on_loopback(DEFAULT_TLS_ADDRESS.port):
        groups.append({DEFAULT_TLS_ADDRESS: None})  # a service, for a user without sudo
    return sorted(groups, key=lambda group: min(address.port for address in group))


async def survey(group: Mapping[Address, RunningServer | None], access: Access, shows_all: bool = False) -> Survey:
    """Query all addresses concurrently. Each has its server if that runs here. `shows_all` adds the other members."""
    queries = [
        Query(at, access, port_of(here), not access.tls and _is_tls_port(here, at.port)) if here else Query(at, access)
        for at, here in group.items()
    ]
    for query, here in zip(queries, group.values(), strict=True):
        query.tls_files = dict(here.addresses.tls_files) if here else {}
    if shows_all and group == {DEFAULT_TLS_ADDRESS: None} and access.tls is None:
        # The HTTP port tells anybody on this machine the servers' states, but proposes no txn for them.
        http = None if access.probes else AdminPort(Address("localhost", DEFAULT_PORT), is_secure=True, is_public=True)
        queries = [Query(DEFAULT_TLS_ADDRESS, access, http, is_closed=True)]
    await _run_all(queries)
    old_members = {each["server_id"]: each for query in queries for each in query.old_members}
    reports = _merged(each for each in queries if each.server.server_id is not None or len(queries) == 1)
    with trio.move_on_after(access.timeout_s):
        await _identify(queries, reports)
    servers = [_completed(each.server, reports) for each in queries]
    late = local_servers.running() if None in group.values() else []  # A server may have started after the search.
    for server, (at, known) in zip(servers, group.items(), strict=True):
        if here := known or server_at(at, late):
            server.data_dir, server.pid = str(here.data_dir), here.pid
    if shows_all and any(each.server_id is not None for each in servers):
        rows, of_upgraded = await _other_members(queries, reports or old_members)
        servers += rows
        reports = reports or {key: old_members.get(key, {}) | each for key, each in of_upgraded.items()}
    found = Survey(servers, [], judge_reports(list(reports.values())) if reports else None, reports)
    found.findings.extend(_findings(found, queries, may_lack_leader=shows_all))
    if all(each.mode != "leader" for each in servers):  # Then only the reports know the lags.
        lags = lags_of(reports.values())
        for server in servers:
            server.lag = server.lag if server.server_id is None else lags.get(server.server_id, server.lag)
    are_silent = all(each.trouble and each.trouble.kind is Kind.SILENT for each in servers)
    if are_silent and access.tls is None and not any(each.http for each in queries):
        found.findings.append(Finding(Kind.SILENT, _TRY_TLS))
    return found


def _is_tls_port(server: RunningServer, port: int) -> bool:
    plain, secure = server.addresses.plain, server.addresses.secure
    return secure is not None and port == secure[1] and (plain is None or port != plain[1])


def _merged(queries: Iterable[Query]) -> dict[int, Fields]:
    """Return the fullest report of each member, by id."""
    by_id: dict[int, Fields] = {}
    for each in sorted((each for query in queries for each in query.reports), key=_fullness):
        by_id[each["server_id"]] = by_id.get(each["server_id"], {}) | each
    return dict(sorted(by_id.items()))


def _fullness(report: Fields) -> tuple[bool, ...]:
    return "facts" in report, "warnings" in report, report["is_own"]


async def _run_all(queries: Sequence[Query]) -> None:
    async with trio.open_nursery() as nursery:
        for query in queries:
            nursery.start_soon(query.run)


async def _identify(queries: Sequence[Query], reports: Mapping[int, Fields]) -> None:
    """Find the ids of the servers that have not reported for themselves. This may wait for DNS."""
    taken = {each.server.server_id for each in queries}
    free = {server_id: each for server_id, each in reports.items() if server_id not in taken}
    for server in (each.server for each in queries if free and not each.reports and each.server.server_id is None):
        ids = await trio.to_thread.run_sync(members_at, server.address, free, abandon_on_cancel=True)
        server.server_id = ids.pop() if len(ids) == 1 else None


def members_at(name: str, reports: Mapping[int, Fields]) -> set[int]:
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
    meant = hosts_of(wanted.host) if hosts else set()
    return {server_id for server_id, host in hosts.items() if meant & hosts_of(host)}


def _address_of(report: Fields) -> Address | None:
    name = report.get("name", Said.NAME_WITHOUT_ADDRESS)
    with suppress(ConfigError):
        return None if name.startswith(Said.NAME_WITHOUT_ADDRESS) else connect_string.parse(name).addresses[0]
    return None


def _name_of(report: Fields) -> str:
    return str(_address_of(report) or report.get("host") or f"server {report['server_id']}")


async def _other_members(
    asked: Sequence[Query], known: Mapping[int, Fields]
) -> tuple[list[MemberStatus], dict[int, Fields]]:
    """Return the rows of the members that were not asked, and any reports that they give.

    An older release passes no figures on, so then their client ports are asked.
    """
    shown = {each.server.server_id for each in asked}
    rows = {key: from_report(_name_of(each), each) for key, each in known.items() if key not in shown}
    queries = {
        key: Query(address, asked[0].access, is_closed=asked[0].is_closed)
        for key, row in rows.items()
        if row.zxid is None and row.trouble is None and (address := _address_of(known[key]))
    }
    await _run_all(list(queries.values()))
    rows |= {key: query.server for key, query in queries.items() if query.server.has_answered}
    for key, row in rows.items():
        row.server_id = key
    return list(rows.values()), _merged(queries.values())


def _completed(server: MemberStatus, reports: Mapping[int, Fields]) -> MemberStatus:
    """Return a server's row, with the figures that another member has passed on if its whitelist withholds them."""
    report = {} if server.server_id is None else reports.get(server.server_id, {})
    if server.refused_words and "figures" in report:
        return replace(from_report(server.address, report), server_id=server.server_id)
    return server


def _clones(queries: Sequence[Query]) -> Iterator[Finding]:
    """Yield a finding for each id under which different servers have answered."""
    first: dict[int, tuple[Address, str]] = {}
    for query in queries:
        if (own := query.own_report) and query.server.server_id is not None:
            address, run_id = first.setdefault(own["server_id"], (query.address, own["facts"].get("run_id")))
            if run_id != own["facts"].get("run_id"):
                text = f"{address} and {query.address} both have the id {own['server_id']}: a clone, or two ensembles"
                yield Finding(Kind.CLONE, text)


def _findings(found: Survey, queries: Sequence[Query], *, may_lack_leader: bool) -> Iterator[Finding]:
    health, servers = found.health, found.servers
    symptoms = [symptom._replace(server=each.address) for each in servers for symptom in each.symptoms]
    if health is None:
        yield from (*compare(servers, may_lack_leader=may_lack_leader), *symptoms)
        return
    # A fault says what the comparison would say of a server's state, and adds the cause.
    at_fault = {fault.server_id for fault in health.faults}
    silent = {each.server.address for each in queries if each.port_trouble and not each.reports}
    explained = {each.address for each in servers if each.server_id in at_fault or not health.votings} - silent
    for finding in compare(servers, may_lack_leader=True):
        if finding.kind is Kind.NONE_LEADS and (health.faults or health.leader_id is not None):
            continue
        if finding.kind is Kind.TREE_DIFFERS or finding.server not in explained:
            yield finding
    for server_id, kind, cause, cure in health.faults:
        name = "" if server_id is None else member_text(found, server_id) if health.votings else servers[0].address
        yield Finding(kind, cause, name, cure)
    yield from (*_clones(queries), *symptoms)
    for query in queries:
        if (trouble := query.port_trouble) and query.own_report and "refusal" not in query.own_report["facts"]:
            text = f"it runs, but its client port has failed this command ({trouble}); {_CHECK_PORT}"
            yield Finding(trouble.kind, text, str(query.address))


def member_text(found: Survey, server_id: int) -> str:
    """Name a member by its id, and by its address if that is known."""
    who, shown = f"server {server_id}", (each.address for each in found.servers if each.server_id == server_id)
    name = next(shown, None) or _name_of(found.reports.get(server_id, {"server_id": server_id}))
    return who if name == who else f"{who} ({name})"
