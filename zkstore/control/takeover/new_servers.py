"""The takeover command's calls to the new servers. A server's `number` is its index in `NewServers.addresses`."""

import ssl
from collections.abc import Mapping, Sequence
from typing import Any, Final

import trio

from zkstore.client.connect_string import Address
from zkstore.control import connect_errors, local_servers
from zkstore.control.status.query import Access, Query
from zkstore.control.takeover import plan
from zkstore.errors import ProtocolError
from zkstore.server.takeover import rpc
from zkstore.server.takeover.coordinator import (
    ParticipantReport,
    TakeoverVerb,
)
from zkstore.server.takeover.participant_state import TakeoverStage

_COMMAND_TIMEOUT_S: Final = 5.0
_LOOK_TIMEOUT_S: Final = 20.0
_PROBE_TIMEOUT_S: Final = 2.0
_PROBE_INTERVAL_S: Final = 0.1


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
        """Return a message for each server that refuses commands.

        To find out, this asks each server to withdraw from a takeover that does not exist.
        """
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

    async def faults(self, servers: Sequence[plan.NewServer]) -> list[str]:
        """Return a message for each fault that one of these servers reports of itself, if it follows Apache."""
        lines = []
        for server in servers:
            if server.stage is not TakeoverStage.FOLLOWING:
                continue
            query = Query(server.address, Access(self.tls, _COMMAND_TIMEOUT_S))
            await query.run()
            if (health := query.own_health()) is None:
                lines.append(f"{server.address}: it has not reported on its health; see `zkstore status`")
            else:
                lines += [f"{server.address}: {fault.cause}. {fault.cure}" for fault in health.faults]
        return lines

    async def fresh_reports(self) -> list[plan.NewServer]:
        """Return the reports, once each server that looks for old servers has done so again."""
        servers = []
        for server in await plan.fetch_reports(self.addresses, self.tls):
            looks_begun = server.report.get("looks_begun")  # A server that has not answered has an empty report.
            if looks_begun is None or server.ignores_old_servers:
                servers.append(server)
            else:
                servers.append(await self._after_look(server, looks_begun))
        return servers

    async def _after_look(self, server: plan.NewServer, looks_begun: int) -> plan.NewServer:
        """Return the server's report once it has finished a new search for old servers.

        `looks_begun` is the number of searches that the server had begun earlier. Those do not count.
        """
        with trio.move_on_after(_LOOK_TIMEOUT_S):
            while server.stage is TakeoverStage.SUCCEEDED and server.report["looks_finished"] <= looks_begun:
                await trio.sleep(_PROBE_INTERVAL_S)
                (server,) = await plan.fetch_reports([server.address], self.tls)
            return server
        return plan.NewServer(server.address, server.report, "it has taken over, but has not looked for old servers")

    async def committing(self, timeout_s: float) -> set[Address]:
        """Return the servers that have taken over, and are seen to commit a further txn within `timeout_s`."""
        proved: set[Address] = set()

        async def prove(address: Address) -> None:
            first_zxid = None
            while True:
                (server,) = await plan.fetch_reports([address], self.tls)
                if server.is_in_new_ensemble:
                    # "digest_zxid" is the last zxid that the server has applied.
                    first_zxid = first_zxid or server.report["digest_zxid"]
                    if server.report["digest_zxid"] > first_zxid:
                        proved.add(address)
                        return
                    # `tests_disks` makes the leader propose an empty txn. That needs no session, and so no login.
                    await Query(address, Access(self.tls, _PROBE_TIMEOUT_S, tests_disks=True)).run()
                await trio.sleep(_PROBE_INTERVAL_S)

        with trio.move_on_after(timeout_s):
            async with trio.open_nursery() as nursery:
                for address in self.addresses:
                    nursery.start_soon(prove, address)
        return proved

    async def send(self, number: int, message: Mapping[str, Any]) -> ParticipantReport:
        """Send a command and return the server's report. Raises OSError and ProtocolError."""
        report = await self.call(number, message)
        # The stage is the first field, and the only one that needs a conversion.
        return ParticipantReport(
            TakeoverStage(report["stage"]), *(report[name] for name in ParticipantReport._fields[1:])
        )

    async def call(self, number: int, message: Mapping[str, Any]) -> Mapping[str, Any]:
        """Like `send`, but return all fields."""
        with trio.move_on_after(_COMMAND_TIMEOUT_S):
            report = await self._call_with_credentials(number, message)
            if report["reason"] == rpc.NOT_AUTHORISED:  # The server may have restarted with a new token.
                self._tokens[number] = await trio.to_thread.run_sync(local_servers.tokens_at, *self.addresses[number])
                report = await self._call_with_credentials(number, message)
            return report
        raise TimeoutError(f"no answer within {_COMMAND_TIMEOUT_S:g} s")

    async def _call_with_credentials(self, number: int, message: Mapping[str, Any]) -> Mapping[str, Any]:
        proof = {"auth": self._auth, "tokens": self._tokens[number]}
        return await rpc.call(*self.addresses[number], {**message, **proof}, self.tls)
