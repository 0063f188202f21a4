"""Executes the actions of the takeover's state machine (`coordinator`) on the new servers and the old machines.

The `held` servers are the old voters other than the leader, which are suspended and then killed. The `left` ones are
the leader and the observers, which are killed last. `remote_script` explains the words that are sent to the machines.
"""

import secrets
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final

import trio

from zkstore.control import connect_errors
from zkstore.control.takeover import plan
from zkstore.control.takeover.new_servers import NewServers
from zkstore.control.takeover.old_machines import MachineError, OldMachine, OldServer
from zkstore.control.takeover.preflight import Ensembles
from zkstore.errors import ProtocolError, ZkStoreError
from zkstore.server.takeover import rpc
from zkstore.server.takeover.coordinator import (
    Action,
    CallServer,
    Coordinator,
    KillVoter,
    ReleaseVoter,
    Step,
    StopVoter,
    TakeoverVerb,
)
from zkstore.server.takeover.participant_state import TakeoverRequest, TakeoverStage

_POLL_INTERVAL_S: Final = 0.01
_NAME_BYTES: Final = 16
_REACHABILITY_TIMEOUT_S: Final = 0.5
_BEST_EFFORT_TIMEOUT_S: Final = 0.5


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


class TakeoverDriver:
    """Drives one takeover attempt. `say` is called with a line for each step.

    Attributes:
        takeover: the state machine.
        pause_ms: the time from suspending the first old server until the last one was killed.
        ended: the old servers that were killed.
    """

    def __init__(self, servers: NewServers, ensembles: Ensembles, hold_ms: int, say: Callable[[str], None]) -> None:
        new, old, leader = ensembles
        held = [each for each in old if each.is_voter and each != leader]
        left = [leader, *(each for each in old if not each.is_voter)]
        self._order = TakeoverRequest(
            name=secrets.token_hex(_NAME_BYTES),
            epoch=new[0].report["epoch"],
            held=plan.election_ports(held),
            hold_ms=hold_ms,
            time_ms=time.time_ns() // 1_000_000,
            servers=tuple((each.host, each.port) for each in servers.addresses),
            left=plan.election_ports(left),
        )
        self._held = {each.server_id for each in held}
        numbers = range(len(servers.addresses))
        self.takeover = Coordinator(
            self._order, numbers, [each.server_id for each in held], [each.server_id for each in left]
        )
        self.pause_ms = 0
        self.ended: list[OldServer] = []
        self._servers = servers
        self._machines: dict[int, OldMachine] = {}
        self._say = say
        self._stopped_s = 0.0
        self._step: Step | None = None

    async def run(self, machines: Sequence[OldMachine]) -> None:
        """Run the takeover on checked machines, to its end. Raises MachineError if it cannot begin."""
        self._machines = {machine.server.server_id: machine for machine in machines}
        for machine in machines:
            await machine.expect("fence", "fenced")  # Switch off the server's automatic restart.
        await self._execute()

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
            # Once all new servers know that the takeover is called off, old servers that have died may start again.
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
                    self.ended.append(machine.server)
                    takeover.killed(action.voter)
                else:
                    takeover.ran_again(action.voter)
        except MachineError as error:
            takeover.fail(str(error))

    async def _pause_others(self) -> None:
        """Suspend the old leader and observers, which are killed after the other voters.

        The clients of the other voters are about to reconnect. If the leader or an observer accepted them, they would
        have to reconnect twice.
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
        takeover = self.takeover
        number = action.server
        step = takeover.step
        message: dict[str, Any] = {"verb": action.verb.value, "name": self._order.name}
        if action.verb is TakeoverVerb.PREPARE:
            message["order"] = self._order
        elif action.verb is TakeoverVerb.ARM:
            message["after_zxid"] = action.after_zxid
        try:
            report = await self._servers.send(number, message)
            if action.verb is TakeoverVerb.PREPARE and report.stage is TakeoverStage.PREPARED:
                await self._await_reachability(number)
            takeover.reported(number, report)
            while takeover.step is step and step in (Step.PREPARING, Step.PASSING, Step.ARMING):
                await trio.sleep(_POLL_INTERVAL_S)
                takeover.reported(number, await self._servers.send(number, {"verb": rpc.STATUS}))
        except (OSError, ProtocolError) as error:
            takeover.fail(f"{self._servers.addresses[number]}: {connect_errors.describe(error)}")

    async def _await_reachability(self, number: int) -> None:
        """Give a new server a moment to reach the old voters, so that it sees them end even if this command dies."""
        with trio.move_on_after(_REACHABILITY_TIMEOUT_S):
            while await self._servers.reachable_voters(number) < len(self._held):
                await trio.sleep(_POLL_INTERVAL_S)
