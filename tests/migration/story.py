"""An operator who follows observe.md and migrate.md. Each class in `mistakes` gets one of these steps wrong."""

import re
from functools import partial
from random import Random
from typing import Final

from tests.migration import apache, pages
from tests.migration.apache import CONF, SASL_LEARNER, as_lines
from tests.migration.servers import field_of, mode_of, state_of
from tests.migration.site import CONFIG_FILE, DATA_DIR, LOG_DIR, Site
from tests.provisioning.machines import USER, Machine
from tests.waiting import wait_until
from tools.harness.in_use.task import Asked, Outcome
from tools.harness.in_use.users import SUPER

SECRET_FILE: Final = "/etc/zkstore/secret"

_OBSERVER_PORT: Final = 2182
_SHORT_SESSION_S: Final = 10


class Story:
    """`migration` is 1 until the return to ZooKeeper is over, and then 2."""

    def __init__(self, site: Site, rng: Random) -> None:
        self.site = site
        self.settings = site.settings
        self.rng = rng
        self.migration = 1
        self.plan_command = pages.PLAN.code("zkstore takeover plan")
        if rng.choice([True, False]):
            self.plan_command = self.plan_command.replace("'ssh root@{host}'", pages.PLAN.code("'ssh {host} sudo'"))
        self.status_command = f"{pages.TAKE_OVER.code('zkstore takeover status')} {pages.GIVE_ADDRESSES.code('new1:')}"

    @property
    def start_command(self) -> str:
        accepted = pages.GIVE_ADDRESSES.code("--accept") if self.settings.lists_client_ports else ""
        return f"{self.plan_command.replace(' plan ', ' start ')} {accepted}"

    def live(self) -> None:
        self.observe()
        self.configure_new_servers()
        self.migrate()
        self.go_back()
        self.migration = 2
        self.migrate()

    def _with_all_voters(self, text: str) -> str:
        return text.replace("zk1:2888,zk2:2888,zk3:2888", ",".join(f"{host}:2888" for host in self.settings.hosts))

    # --- observing --------------------------------------------------------------------------------

    def observe(self) -> None:
        site = self.site
        in_background = f"systemd-run --unit zkstore-observer --uid {USER} --same-dir -p Type=notify"
        site.administer([site.laptop], f"{in_background} {self._prepare_observer()}")
        ask_for_mode = f"echo srvr | nc 127.0.0.1 {_OBSERVER_PORT}"
        wait_until(lambda: "Mode: observer" in site.laptop.attempt(ask_for_mode)[1], "the observer does not serve")
        assert not mode_of(site.laptop, _OBSERVER_PORT), "other machines can reach the observer"
        assert "shop" in site.run(pages.FOLLOW.code("zkstore ls"))
        site.audit.ask(Asked(scratch=("/app",)))
        history = site.run("\n".join(pages.USE_HISTORY.lines))
        assert "size=1" in history and "size=2" in history
        site.audit.ask(Asked())
        site.administer([site.laptop], "systemctl stop zkstore-observer; rm -r observed")

    def _prepare_observer(self) -> str:
        """Return the command that starts it."""
        settings = self.settings
        if not (settings.has_quorum_tls or settings.has_quorum_sasl or settings.has_raised_limits):
            return self._with_all_voters(pages.START_OBSERVER.code("zkstore observe"))
        self.site.laptop.run(f"ssh zk1 tar -cC {CONF} . | sudo tar -xC {CONF}")
        self.site.laptop.run(f"sudo sed -i s/=0.0.0.0:/=zk1:/ {CONF}/zoo.cfg")
        command = pages.MATCH_SETTINGS.code("zkstore observe /")
        if settings.has_quorum_sasl:
            command += f" --observe-user {SASL_LEARNER.name} --observe-password {SASL_LEARNER.password}"
        if settings.has_raised_limits and settings.has_options_in_unit:
            command += f" {pages.MATCH_SETTINGS.code('--frame-bytes-max')} 4000000"
        return command

    # --- the takeover -----------------------------------------------------------------------------

    def configure_new_servers(self) -> None:
        site, model = self.site, self.site.old[0]
        environment = model.run(f"sed -n /^Environment=/p {apache.UNIT}")
        files = {
            CONFIG_FILE: as_lines(self._changed(model.run(f"cat {CONF}/zoo.cfg"))),
            "/etc/zkstore/java.env": model.run(f"cat {CONF}/java.env"),
            f"{CONF}/jaas.conf": model.run(f"cat {CONF}/jaas.conf"),
            "/etc/systemd/system/zkstore.service.d/java.conf": f"[Service]\n{environment}",
            SECRET_FILE: self.rng.randbytes(32).hex(),
        }
        for number, machine in enumerate(site.new, 1):
            machine.write(files | {f"{DATA_DIR}/myid": str(number)})
            machine.run(f"mkdir {LOG_DIR}; chown -R zkstore {DATA_DIR} {LOG_DIR} /etc/zkstore", "root")
        site.laptop.run(f"umask 077; echo digest:{SUPER.credential} > super.auth")
        variables = environment.strip().removeprefix("Environment=")
        check = pages.START_SERVERS.code("zkstore serve --check")
        site.run(f"cd /etc/zkstore; sudo -u zkstore env {variables} {check}", self.rng.choice(site.new))

    def _changed(self, old_config: str) -> dict[str, str]:
        """Apply the table and the example of step 2 to an old zoo.cfg."""
        page, settings = pages.START_SERVERS, self.settings
        lines = [line for line in old_config.splitlines() if not line.startswith(("server.", "dynamicConfigFile"))]
        lines += map(self._with_all_voters, page.lines)
        if settings.server_lines == "wildcard":
            lines.append(page.code("quorumListenOnAllIPs"))
        entries = dict(line.split("=", 1) for line in lines)
        if settings.has_log_dir:
            entries[page.code("dataLogDir")] = LOG_DIR
        if not settings.has_super:
            entries[page.code("DigestAuthenticationProvider.superDigest")] = SUPER.digest
        if settings.has_quorum_sasl:
            entries[page.code("zkstore.observeUser")] = SASL_LEARNER.name
            entries[page.code("zkstore.observePassword")] = SASL_LEARNER.password
            entries[page.code("zkstore.ensembleSecretFile")] = SECRET_FILE
        return entries

    def migrate(self) -> None:
        site = self.site
        self.start_new_servers()
        for machine in site.new:
            site.programs.add_workers(machine)
        self.plan()
        output = self.take_over()
        site.work(site.new)
        self.disable_old_servers(output)
        self.remove_observe_line()
        site.run(self.status_command)
        site.work(site.new)

    def start_new_servers(self) -> None:
        site = self.site
        with site.programs.writing():
            site.administer(site.new, "systemctl enable --now zkstore")
        site.work(site.old, following=site.new)
        for machine in site.new:
            metric = partial(field_of, machine, "mntr")
            assert int(metric(pages.START_SERVERS.code("zk_digests_compared"))) > 0
            assert int(metric(pages.START_SERVERS.code("zk_digests_differing"))) == 0

    def plan(self) -> None:
        """The operator learns from the plan whether clients need care."""
        expected = ["clients"] if self.settings.lists_client_ports else []
        output = self.run_without_effect(self.plan_command, exit_code=1 if expected else 0)
        assert re.findall(r"^(?:failed|not checked) +(\S+):", output, re.MULTILINE) == expected
        ways_back = dict(re.findall(r"^(\S+) +way back: +(.*)", output, re.MULTILINE))
        documented = "; ".join(pages.RETURN.lines).replace(" zookeeper", " zookeeper.service")
        assert ways_back == dict.fromkeys(self.settings.hosts, documented), "the manual has another way back"

    def run_without_effect(self, command: str, exit_code: int) -> str:
        """Run a command that must leave the old servers' processes and units as they are."""

        def services() -> list[str]:
            return [state_of(machine, "zookeeper", "MainPID,DropInPaths") for machine in self.site.old]

        before = services()
        output = self.site.run(command, exit_code=exit_code)
        assert services() == before
        return output

    def take_over(self) -> str:
        output = self.site.run(self.start_command)
        assert {state_of(machine, "zookeeper", "MainPID") for machine in self.site.old} == {"0"}
        return output

    def disable_old_servers(self, output: str) -> None:
        commands = dict(re.findall(r"^disable the old server on (\S+): (.*)", output, re.MULTILINE))
        for machine in self.site.old:
            self.site.administer([machine], commands[machine.name])

    def remove_observe_line(self) -> None:
        self.site.administer(self.site.new, f"sed -i /^zkstore.observe=/d {CONFIG_FILE}")

    # --- the way back -----------------------------------------------------------------------------

    def go_back(self) -> None:
        site = self.site
        latecomer = site.programs.add_worker(self.rng.choice(site.new), {}, _SHORT_SESSION_S)
        source = self.export()
        site.audit.ask(Asked(ends=(latecomer.session_id,)))
        self.take_new_servers_out()
        self.hand_out_export(source, site.old)
        self.start_old_servers()
        wait_until(lambda: not latecomer.is_holding(), "a session that began after the takeover has survived")
        wait_until(lambda: not latecomer.client.exists(latecomer.path), "an ephemeral znode outlives its session")
        site.work(site.old)
        site.audit.ask(Asked())

    def export(self) -> Machine:
        source = self.rng.choice(self.site.new)
        output = self.site.run(self._on_data("zkstore export"), source, is_quiet=True)
        assert "note: 1 session " in output
        assert ("jute.maxbuffer" in output) == self.settings.has_raised_limits
        return source

    def take_new_servers_out(self) -> None:
        self.stop_new_servers()
        self.put_observe_line_back()
        self.reset_new_servers()

    def stop_new_servers(self) -> None:
        """The leader goes first, so that clients see an epoch which the export lacks."""
        leader = self.site.audit.leader()
        others = [machine for machine in self.site.new if machine is not leader]
        self.site.administer([leader], "systemctl disable --now zkstore")
        self.site.audit.check_laws(Outcome("the stop of the leader", is_success=True))
        self.site.administer(others, "systemctl disable --now zkstore")

    def hand_out_export(self, source: Machine, machines: list[Machine]) -> None:
        for machine in machines:
            source.run(f"sudo tar -cC /tmp exported | ssh {machine.name} tar -x")
        self.site.administer(
            machines,
            f"""
            for each in {apache.DATA_DIR} {apache.LOG_DIR}; do mv $each $each.aside; done
            mv exported {apache.DATA_DIR}
            cp {apache.DATA_DIR}.aside/myid {apache.DATA_DIR}
            mkdir {apache.LOG_DIR}
            chown -R zookeeper {apache.DATA_DIR} {apache.LOG_DIR}""",
        )

    def start_old_servers(self) -> None:
        self.site.administer(self.site.old, "\n".join(pages.RETURN.lines))

    def put_observe_line_back(self) -> None:
        line = self._with_all_voters(pages.START_SERVERS.code("zkstore.observe="))
        self.site.administer(self.site.new, f"grep -qx {line} {CONFIG_FILE} || echo {line} >> {CONFIG_FILE}")

    def reset_new_servers(self) -> None:
        self.site.administer(self.site.new, self._on_data("zkstore reset"))

    def _on_data(self, beginning: str) -> str:
        """Return the manual's command for a new server's directories."""
        command = f"cd /tmp; sudo -u zkstore {pages.RETURN.code(beginning)}"
        return f"{command} --log-directory {LOG_DIR}" if self.settings.has_log_dir else command
