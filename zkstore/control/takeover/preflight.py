"""Collects the facts for `checks` from the new servers and the old machines. It changes nothing."""

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

import trio

from zkstore.client.connect_string import Address
from zkstore.control import connect_errors
from zkstore.control.takeover import checks, plan
from zkstore.control.takeover.checks import Check
from zkstore.control.takeover.new_servers import NewServers
from zkstore.control.takeover.old_machines import MachineError, OldMachine, OldServer
from zkstore.errors import ProtocolError, ZkStoreError
from zkstore.server.takeover import rpc

_REHEARSAL_S_MAX: Final = 10.0
_POLL_INTERVAL_S: Final = 0.05


class Ensembles(NamedTuple):
    """The two sides of a takeover."""

    new: Sequence[plan.NewServer]
    old: Sequence[OldServer]
    leader: OldServer


class NotReadyError(ZkStoreError):
    """The new servers are in no state for further checks."""

    def __init__(self, problems: Sequence[str]) -> None:
        super().__init__("nothing was changed. Correct this first:\n  " + "\n  ".join(problems))


async def find_ensembles(servers: NewServers) -> Ensembles:
    """Check the new servers, and learn the old ones from them. Raises NotReadyError."""
    new = await plan.fetch_reports(servers.addresses, servers.tls)
    if problems := [*plan.find_problems(new), *await servers.faults(new)] or await servers.problems():
        raise NotReadyError(problems)
    report = new[0].report
    try:
        listed = plan.servers_in(report["old_members"].encode())
        leader = plan.leader_of(listed, report["leader"])
    except ZkStoreError as error:
        raise NotReadyError([str(error)]) from None
    # `leader_of` may have replaced a wildcard with the leader's real host, so use its entry in the list too.
    return Ensembles(new, [leader if each.server_id == leader.server_id else each for each in listed], leader)


async def run_checks(servers: NewServers, ensembles: Ensembles, machines: Sequence[OldMachine]) -> list[Check]:
    """Make all checks. `machines` is empty if there is no way to reach them. Raises NotReadyError."""
    files = {}
    failures = []
    for machine in machines:
        try:
            await machine.check(ensembles.leader)
            files[machine.server] = await machine.read_files()
        except MachineError as error:
            failures.append(str(error))

    reports = await _rehearse(servers, ensembles.old)
    found = [*_judge_new_servers(reports), checks.clients(ensembles.old)]
    if not machines:
        return checks.with_the_rest(found, "this needs a shell on the old machines; give --run or --listen")
    found += checks.from_problems("machines", failures, f"all {len(machines)} old servers run, and can be stopped")
    if failures:
        return checks.with_the_rest(found, "this needs all old machines")
    new_settings = {address: report["settings"] for address, report in reports.items()}
    return [*found, *checks.identity(files), *checks.settings(files, new_settings)]


async def _rehearse(servers: NewServers, old: Sequence[OldServer]) -> dict[Address, Mapping[str, Any]]:
    """Have the new servers try the connections that they will need, to each other and to the old voters.

    Return the servers' reports once all connections have worked, or the time is up. A report's field "unproved" lists
    the connections that have not worked.
    """
    request = {"verb": rpc.REHEARSE, "old_voters": plan.election_ports([each for each in old if each.is_voter])}
    give_up_s = trio.current_time() + _REHEARSAL_S_MAX
    reports = {}
    while True:
        for number, address in enumerate(servers.addresses):
            try:
                report = reports[address] = await servers.call(number, request)
            except (OSError, ProtocolError) as error:
                raise NotReadyError([f"{address}: {connect_errors.describe(error)}"]) from None
            if "unproved" not in report:
                raise NotReadyError([f"{address}: {report['reason']}"])
        is_proved = not any(lines for report in reports.values() for lines in report["unproved"].values())
        if is_proved or trio.current_time() >= give_up_s:
            break
        await trio.sleep(_POLL_INTERVAL_S)
    if problems := await servers.problems():  # The request that `problems` sends also ends the rehearsal.
        raise NotReadyError(problems)
    return reports


def _judge_new_servers(reports: Mapping[Address, Mapping[str, Any]]) -> list[Check]:
    peers = []
    old_voters = []
    for address, report in reports.items():
        if lines := report["unproved"]["peers"]:
            peers.append(f"{address}: {'; '.join(lines)}. Check firewalls, server.N lines, secrets and certificates")
        if lines := report["unproved"]["old_voters"]:
            old_voters.append(
                f"{address} could not notice old servers that end or come back. Let it reach {'; '.join(lines)}"
            )
    compared = min(report["digests_compared"] for report in reports.values())
    digests = (
        f"each has compared {compared} or more digests, all equal" if compared else "not all have seen a digest yet"
    )
    return [
        *checks.from_problems(
            "servers",
            plan.find_problems([plan.NewServer(address, report) for address, report in reports.items()]),
            f"all {len(reports)} new servers follow the old leader, and report no fault; {digests}",
        ),
        *checks.from_problems("handshakes", peers, "each new server has dialled every other one, and was admitted"),
        *checks.from_problems("election-ports", old_voters, "each new server reaches every old voter", may_accept=True),
    ]
