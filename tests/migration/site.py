"""The machines of a migration, with ZooKeeper and its programs running, and the operator's terminal."""

import sys
import time
from collections.abc import Iterable
from contextlib import ExitStack, nullcontext
from importlib.resources import files
from pathlib import Path
from typing import Final

from tests.authority import Authority
from tests.migration import apache
from tests.migration.apache import Settings
from tests.migration.audit import Audit
from tests.migration.programs import Programs
from tests.migration.servers import await_serving
from tests.provisioning.machines import LINK_INSTEAD_OF_PIP, Machine, booted
from tools.harness.in_use.task import Outcome

NEW_HOSTS: Final = ("new1", "new2", "new3")
DATA_DIR: Final = "/var/lib/zkstore"
LOG_DIR: Final = f"{DATA_DIR}-log"
CONFIG_FILE: Final = "/etc/zkstore/zoo.cfg"

_INSTALL: Final = f"""
cd /opt
umask 022
python3 -m venv --without-pip .venv{LINK_INSTEAD_OF_PIP}
ln -s /opt/.venv/bin/zkstore /usr/local/bin
id zkstore || useradd --system zkstore"""


class Site:
    """Everything runs until `resources` is closed. Each machine's journal is then in `folder`."""

    def __init__(self, settings: Settings, folder: Path, resources: ExitStack) -> None:
        self._began_s = time.monotonic()
        self.settings = settings
        self.machines = resources.enter_context(booted(folder, "laptop", *settings.hosts, *NEW_HOSTS))
        self.laptop = self.machines["laptop"]
        self.old = [self.machines[host] for host in settings.hosts]
        self.new = [self.machines[host] for host in NEW_HOSTS]
        resources.callback(self._save_journals, folder)
        resources.enter_context(self.laptop.network())
        authority = Authority(folder / "authority")
        for machine in self.machines.values():
            apache.give_certificate(machine, authority)
        for machine in self.old:
            apache.install(machine, settings)
        for machine in (self.laptop, *self.new):
            machine.run(_INSTALL, "root")
        for machine in self.new:
            machine.write({"/etc/systemd/system/zkstore.service": _unit()})
        await_serving(*self.old)
        self.programs = Programs(settings, [*self.old, *self.new], self.laptop, resources)
        self.programs.add_workers(self.old[0])
        data_dirs = dict.fromkeys(self.old, apache.DATA_DIR) | dict.fromkeys(self.new, DATA_DIR)
        self.audit = Audit(data_dirs, self.programs.bystanders, has_log_dir=settings.has_log_dir)

    def note(self, text: str) -> None:
        """Add to the transcript, which pytest shows after a failure."""
        sys.stdout.write(f"[{time.monotonic() - self._began_s:5.1f} s] {text.rstrip()}\n")

    def run(self, command: str, on: Machine | None = None, *, exit_code: int = 0, is_quiet: bool = False) -> str:
        """Type a command, and check the laws after it. Unless it `is_quiet`, the programs write meanwhile."""
        machine = on or self.laptop
        with nullcontext() if is_quiet else self.programs.writing():
            code, text = machine.attempt(command)
            self.note(f"{machine.name}$ {command}\n{text}")
            assert code == exit_code, f"{command} exits with {code}:\n{text}"
        self.audit.check_laws(Outcome(command, code == 0, text, last_line=text.rstrip().rpartition("\n")[2]))
        return text

    def administer(self, machines: Iterable[Machine], script: str) -> None:
        """Run a script as root on one machine after the other. The next check of the laws sees its effects."""
        for machine in machines:
            self.note(f"{machine.name}# {script}\n{machine.run(script, 'root')}")

    def work(self, leading: list[Machine], following: Iterable[Machine] = ()) -> None:
        """Let the programs work, and check that these servers serve the one tree."""
        servers = [*leading, *following]
        await_serving(*servers)
        self.programs.work()
        assert self.audit.leader() in leading, "the wrong side leads"
        self.audit.check_laws(Outcome("the programs' work", is_success=True))
        self.audit.check_trees(servers)
        self.note(f"all is well on {', '.join(each.name for each in servers)}")

    def _save_journals(self, folder: Path) -> None:
        for name, machine in self.machines.items():
            _, journal = machine.attempt("journalctl -q -o short-precise -u 'zkstore*' -u zookeeper", "root")
            (folder / f"{name}.log").write_text(journal)


def _unit() -> str:
    """Return the unit that `zkstore init` would write."""
    sources = files("zkstore.provisioning") / "files"
    sandbox = (sources / "sandbox.conf").read_text() + f"ReadWritePaths={LOG_DIR}"
    return (sources / "zkstore.service").read_text().replace("@SANDBOX@", sandbox).replace("@BIN@", "/usr/local/bin")
