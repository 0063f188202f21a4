"""Executes the actions of the takeover's state machine (`coordinator`) on the new servers and the old machines."""

from __future__ import annotations

import secrets
import ssl
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from typing import Any, Final, NamedTuple

import trio

from zkstore.client.connect_string import Address
from zkstore.control import connect_errors, local_servers
from zkstore.control.takeover import old_machines, plan, remote_script
from zkstore.control.takeover.old_machines import MachineError, OldMachine, OldServer
from zkstore.control.takeover.remote_script import ProcessLocator
from zkstore.errors import ProtocolError, ZkStoreError
from zkstore.server.takeover import rpc
from zkstore.server.takeover.coordinator import (
    Action,
    CallServer,
    Coordinator,
    KillVoter,
    ParticipantReport,
    ReleaseVoter,
    Step,
    StopVoter,
    TakeoverVerb,
)
from zkstore.server.takeover.participant_state import TakeoverRequest, TakeoverStage

_POLL_INTERVAL_S: Final = 0.01
_COMMAND_TIMEOUT_S: Final = 5.0
_NAME_BYTES: Final = 16
_REACHABILITY_TIMEOUT_S: Final = 0.5
_BEST_EFFORT_TIMEOUT_S: Final = 0.5


class NewServers:
    """Sends takeover commands to the new servers, authenticated by the owner's token or super's credentials."""

    def __init__(
        self, addresses: Sequence[Address], auth: Sequence[tuple[str, bytes]], tls: ssl.SSLContext | None
    ) -> None:
        self.addresses = addresses
        self._auth = [(scheme, credential.decode("utf-8", "surrogateescape")) for scheme, credential in auth]
        self._tokens = [local_servers.tokens_at(*address) for address in addresses]
        self.tls = tls

    async def reachable_voters(self, number: int) -> int:
        """Return how many of the voters to be suspended a new server can reach. Raises OSError and ProtocolError."""
        report = await rpc.call(*self.addresses[number], {"verb": rpc.STATUS}, self.tls)
        return int(report["sees"])

    async def problems(self) -> list[str]:
        """Return a line for each server that refuses commands. The probe withdraws a takeover that does not exist."""
        lines = []
        for number, address in enumerate(self.addresses):
            try:
                report = await self.send(number, {"verb": TakeoverVerb.WITHDRAW.value, "name": "no takeover"})
            except (OSError, ProtocolError) as error:
                lines.append(f"{address}: {connect_errors.describe(error)}")
            else:
                if report.reason == rpc.NOT_AUTHORISED:
                    lines.append(f"{address}: it refuses takeover commands; {report.reason}")
        return lines

    async def send(self, number: int, message: Mapping[str, Any]) -> ParticipantReport:
        """Send a command and return the server's report. Raises OSError and ProtocolError."""
        with trio.move_on_after(_COMMAND_TIMEOUT_S):
            report = await self._order(number, message)
            if report["reason"] == rpc.NOT_AUTHORISED:  # The server may have restarted with a new token.
                self._tokens[number] = await trio.to_thread.run_sync(local_servers.tokens_at, *self.addresses[number])
                report = await self._order(number, message)
            return ParticipantReport(
                TakeoverStage(report["stage"]), *(report[name] for name in ParticipantReport._fields[1:])
            )
        raise TimeoutError(f"no answer within {_COMMAND_TIMEOUT_S:g} s")

    async def _order(self, number: int, message: Mapping[str, Any]) -> Mapping[str, Any]:
        proof = {"auth": self._auth, "tokens": self._tokens[number]}
        return await rpc.call(*self.addresses[number], {**message, **proof}, self.tls)


class Preflight(NamedTuple):
    """The result of the checks, which `plan` prints and `start` acts on."""

    servers: Sequence[plan.NewServer]
    old: Sequence[OldServer]
    leader: OldServer
    hold_ms: int


async def run_preflight(servers: NewServers, auth: Sequence[tuple[str, bytes]], hold_ms: int | None) -> Preflight:
    """Check the new servers and discover the old ones. Raises ZkStoreError."""
    new = await plan.fetch_reports(servers.addresses, servers.tls)
    refuse(plan.find_problems(new) or await servers.problems())
    old = await plan.old_servers(new, auth, servers.tls)
    return Preflight(new, old, plan.leader_of(old, new[0].report["leader"]), hold_ms or plan.hold_ms(new))


def refuse(problems: Sequence[str]) -> None:
    """Raise ZkStoreError if there are problems."""
    if problems:
        raise ZkStoreError("nothing was changed. Correct this first:\n  " + "\n  ".join(problems))


async def abort(servers: NewServers) -> None:
    """Call off an unfinished takeover. Raises ZkStoreError and OSError."""
    new_servers = await plan.fetch_reports(servers.addresses, servers.tls)
    done = [each for each in new_servers if each.stage is TakeoverStage.SUCCEEDED]
    if done:
        raise ZkStoreError(
            f"{done[0].address} has taken over, and that cannot be called off. To return to ZooKeeper, see"
            " `zkstore manual migrate`"
        )
    for number, each in enumerate(new_servers):
        name = each.report.get("name")
        if name:
            report = await servers.send(number, {"verb": TakeoverVerb.WITHDRAW.value, "name": name})
            if report.stage is not TakeoverStage.FOLLOWING:
                raise ZkStoreError(f"{each.address}: {report.reason}")
    unreachable = [f"{each.address}: {each.trouble}" for each in new_servers if each.stage is None]
    if unreachable:
        raise ZkStoreError("these servers could not be told to abort; all others were:\n  " + "\n  ".join(unreachable))


class MachineAccess(NamedTuple):
    """How to reach the old machines: start a shell with `run`, or wait at `listen` for the operator's shells."""

    run: str | None
    listen: str | None


class TakeoverDriver:
    """Drives one takeover attempt. `say` is called with a line for each step.

    Attributes:
        takeover: the state machine.
        pause_ms: the time from suspending the first old server until the last one was killed.
    """

    def __init__(self, servers: NewServers, preflight: Preflight, say: Callable[[str], None]) -> None:
        new, old, leader, hold_ms = preflight
        held = [each for each in old if each.is_voter and each != leader]
        left = [leader, *(each for each in old if not each.is_voter)]
        self._order = TakeoverRequest(
            secrets.token_hex(_NAME_BYTES),
            new[0].report["epoch"],
            plan.election_ports(held),
            hold_ms,
            time.time_ns() // 1_000_000,
            tuple((each.host, each.port) for each in servers.addresses),
            plan.election_ports(left),
        )
        self._held = {each.server_id for each in held}
        numbers = range(len(servers.addresses))
        self.takeover = Coordinator(
            self._order, numbers, [each.server_id for each in held], [each.server_id for each in left]
        )
        self.pause_ms = 0
        self._servers = servers
        self._old = old
        self._leader = leader
        self._machines: dict[int, OldMachine] = {}
        self._say = say
        self._stopped_s = 0.0
        self._step: Step | None = None

    async def run(self, access: MachineAccess, locator: ProcessLocator) -> None:
        """Run the takeover until it succeeds or is called off. Raises MachineError if it cannot begin."""
        async with AsyncExitStack() as stack:
            for machine in await self._connect(access, locator, stack):
                await machine.check(self._leader)
                self._machines[machine.server.server_id] = machine
            for machine in self._machines.values():
                await machine.expect("fence", "fenced")
            await self._execute()

    async def _connect(self, access: MachineAccess, locator: ProcessLocator, stack: AsyncExitStack) -> list[OldMachine]:
        """Open a shell on each old machine."""
        scripts = {
            each: remote_script.control_script(locator.at(each.host, each.server_id), self._order.hold_ms)
            for each in self._old
        }
        if access.run is not None:
            return [
                await stack.enter_async_context(old_machines.open_shell(server, access.run, script))
                for server, script in scripts.items()
            ]
        assert access.listen is not None, "one of the two is given"
        listener = await stack.enter_async_context(old_machines.listen_for_shells(access.listen))
        for server, script in scripts.items():
            self._say(f"--- on the machine of {server}, as root:\n{listener.line(server, script)}")
        self._say("--- waiting until all of these lines have been run")
        return await listener.wait(stack)

    async def _execute(self) -> None:
        takeover = self.takeover
        async with trio.open_nursery() as nursery:
            while True:
                self._report_step()
                actions, takeover.actions = takeover.actions, []
                if takeover.step is Step.KILLING and actions:
                    await self._pause_others()
                for action in actions:
                    nursery.start_soon(self._do, action)
                await trio.sleep(_POLL_INTERVAL_S)
                if not nursery.child_tasks and not takeover.actions:
                    break  # The takeover is over, or a server is unreachable and no more progress is possible.
            if takeover.is_withdrawn:
                for machine in self._machines.values():
                    nursery.start_soon(self._send_best_effort, machine, "revive")
        self._report_step()

    def _report_step(self) -> None:
        if self._step is not self.takeover.step:
            self._step = self.takeover.step
            self._say(self._step.value)

    async def _do(self, action: Action) -> None:
        takeover = self.takeover
        if isinstance(action, CallServer):
            await self._command_server(action)
            return
        machine = self._machines[action.voter]
        try:
            if isinstance(action, StopVoter):
                self._stopped_s = self._stopped_s or trio.current_time()
                await machine.expect("stop", "stopped")
                takeover.stopped(action.voter)
            elif isinstance(action, ReleaseVoter):
                await machine.send("go")
            elif isinstance(action, KillVoter):
                reply = await machine.send("kill" if takeover.step is Step.KILLING else "end")
                while reply == "paused":  # a late reply to an earlier `pause`
                    reply = await machine.receive()
                if reply == "killed":
                    self.pause_ms = int((trio.current_time() - self._stopped_s) * 1000)
                    takeover.killed(action.voter)
                else:
                    takeover.ran_again(action.voter)
        except MachineError as error:
            takeover.fail(str(error))

    async def _pause_others(self) -> None:
        """Suspend the old leader and observers, which are killed after the other voters.

        The clients of those voters are about to reconnect. If one of these servers accepted them, they would have to
        reconnect twice.
        """
        async with trio.open_nursery() as nursery:
            for number in self._machines.keys() - self._held:
                nursery.start_soon(self._send_best_effort, self._machines[number], "pause")

    @staticmethod
    async def _send_best_effort(machine: OldMachine, word: str) -> None:
        """Send a best-effort command, and wait only briefly for the reply."""
        with suppress(MachineError), trio.move_on_after(_BEST_EFFORT_TIMEOUT_S):
            await machine.send(word)

    async def _command_server(self, action: CallServer) -> None:
        """Send a command to a new server, then poll its status for as long as the takeover waits in this step."""
        takeover, number = self.takeover, action.server
        step = takeover.step
        message: dict[str, Any] = {"verb": action.verb.value, "name": self._order.name}
        if action.verb is TakeoverVerb.PREPARE:
            message["order"] = self._order
        elif action.verb is TakeoverVerb.ARM:
            message["after_zxid"] = action.after_zxid
        try:
            report = await self._servers.send(number, message)
            if action.verb is TakeoverVerb.PREPARE and report.stage is TakeoverStage.PREPARED:
                await self._check_reachability(number)
            takeover.reported(number, report)
            while takeover.step is step and step in (Step.PREPARING, Step.PASSING, Step.ARMING):
                await trio.sleep(_POLL_INTERVAL_S)
                takeover.reported(number, await self._servers.send(number, {"verb": rpc.STATUS}))
        except (OSError, ProtocolError) as error:
            takeover.fail(f"{self._servers.addresses[number]}: {connect_errors.describe(error)}")

    async def _check_reachability(self, number: int) -> None:
        """Warn if a new server cannot reach the old voters, and so could not learn the outcome if this command died."""
        with trio.move_on_after(_REACHABILITY_TIMEOUT_S):
            while await self._servers.reachable_voters(number) < len(self._held):
                await trio.sleep(_POLL_INTERVAL_S)
            return
        self._say(
            f"{self._servers.addresses[number]} does not reach the old servers' election ports. If this command dies"
            " now, that server must learn the outcome from another new server"
        )
