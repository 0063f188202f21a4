"""An ensemble of three server processes."""

from pathlib import Path

from tests.interop.processes import ServerProcess
from tests.waiting import wait_until
from tools.harness.servers.ensemble import ProcessEnsemble


class Ensemble(ProcessEnsemble[ServerProcess]):
    """Three servers. Each keeps its ports from start to start."""

    def __init__(self, directory: Path, *flags: str) -> None:
        def make(server_id: int, lines: str) -> ServerProcess:
            config = directory / "zoo.cfg"
            config.write_text(f"tickTime=200\ninitLimit=25\nsyncLimit=10\n4lw.commands.whitelist=*\n{lines}")
            return ServerProcess(directory / str(server_id), "--my-id", str(server_id), *flags, str(config))

        super().__init__(3, make)

    def start(self) -> None:
        self.launch()
        for server in self.servers.values():
            server.wait_until_ready()

    @property
    def hosts(self) -> str:
        return ",".join(server.hosts for server in self.servers.values())

    def mode(self, number: int) -> str:
        """Return the mode that a server reports."""
        for line in self.servers[number].ask(b"srvr").decode().splitlines():
            if line.startswith("Mode: "):
                return line.removeprefix("Mode: ")
        return "not serving"

    def leader(self) -> int:
        """Wait for a leader, and return it."""
        found: list[int] = []

        def is_found() -> bool:
            found[:] = [n for n, server in self.servers.items() if server.is_running and self.mode(n) == "leader"]
            return len(found) == 1

        wait_until(is_found)
        return found[0]

    def followers(self) -> list[int]:
        leader = self.leader()
        return [n for n in self.servers if n != leader]
