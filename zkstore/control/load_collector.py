"""Asks one server for the load of its whole ensemble, and merges the members' reports."""

from collections.abc import Sequence

from zkstore.control.admin_ports import AdminClient, AdminPort
from zkstore.server.load.load_merging import Row, merged


class Collector:
    """Collects the load from the named servers, or else from the servers on this machine. Raises ConfigError."""

    def __init__(self, client: AdminClient, names: Sequence[str]) -> None:
        self._client = client
        self._names = names
        self.ensembles = client.find_ensembles(names)
        self._has_failed_report = False

    def collect(self, minute_ms: int | None) -> Row:
        """Return the ensemble's load in the minute at `minute_ms`, or in the last few seconds if that is None.

        The report of a server that cannot be asked has only the field `trouble`.
        """
        if self._has_failed_report:  # A server that has started again has a new token.
            self.ensembles = self._client.find_ensembles(self._names) or self.ensembles
        reports: dict[str, Row] = {}
        for ports in self.ensembles:
            reports |= self._ask_any(ports, minute_ms)
        self._has_failed_report = any("trouble" in each for each in reports.values())
        return merged(reports, minute_ms)

    def _ask_any(self, ports: dict[str, AdminPort | str], minute_ms: int | None) -> dict[str, Row]:
        """Return all members' reports from the first member that answers. Standalone servers are asked one by one.

        `ports` maps each server's name to its admin port, or to an error message if that port was not found.
        """
        alone: dict[str, Row] = {}
        for name, port in list(ports.items()):
            reports = self._ask(port, minute_ms)
            if any("name" in report for report in reports):  # Only the reports of an ensemble's members have names.
                return {report.get("name", name): report for report in reports}
            alone[name] = reports[0]
            if "trouble" in reports[0]:
                ports[name] = ports.pop(name)  # Ask it last from now on, so that it delays no refresh.
        return alone

    def _ask(self, port: AdminPort | str, minute_ms: int | None) -> list[Row]:
        """Return the reports that one server gives. If it cannot be asked, return one report that says why."""
        fields = self._client.ask(port, "top?servers=all" + ("" if minute_ms is None else f"&minute={minute_ms}"))
        if isinstance(fields, str) or isinstance(port, str):
            return [{"trouble": fields}]
        return fields.get("servers") or [{"trouble": f"port {port.address.port} belongs to another program"}]
