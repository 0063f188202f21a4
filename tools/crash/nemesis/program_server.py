"""A server of any program that takes a zoo.cfg, in the form that the injector of faults needs."""

import subprocess
from collections.abc import Mapping
from typing import Any

from tools.harness.servers.ensemble import EnsembleServer
from tools.harness.servers.process import ENDS_WITH_PARENT
from tools.harness.servers.under_test import SNAP_COUNT, ServerUnderTest, environment_of, zoo_cfg
from zkstore.testing.process import Process


class ProgramServer(EnsembleServer):
    """Its wall clock cannot jump, and its role is the one that `Runner.wait_until_serving` saw last."""

    def __init__(self, under_test: ServerUnderTest, settings: Mapping[str, str], *arguments: Any) -> None:
        super().__init__(*arguments)
        self._under_test = under_test
        usual = dict(line.split("=") for line in self.config.read_text().splitlines())
        self._settings = {**usual, "clientPortAddress": self.address[0], "admin.enableServer": "false", **settings}

    def follow_log(self, now_us: int) -> None:
        """Do nothing, as each program logs in its own way."""

    def _spawn(self, arguments: list[str], environ: dict[str, str]) -> Process:
        self.directory.mkdir(parents=True, exist_ok=True)
        if f"server.{self.server_id}" in self._settings:
            (self.directory / "myid").write_text(f"{self.server_id}\n")
        self.config.write_text(zoo_cfg(self.directory, self.address[1], SNAP_COUNT, self._settings))
        command = [*self._prefix, *ENDS_WITH_PARENT, *self._under_test.command, str(self.config)]
        with self.log_path.open("ab") as log:
            return subprocess.Popen(
                command, env=environment_of(self._under_test), cwd=self.config.parent, stdout=log, stderr=log
            )
