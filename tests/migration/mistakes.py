"""Stories with one mistake. zkstore must make it harmless, or name it; the operator then corrects it, and goes on."""

import re
from collections.abc import Sequence
from functools import cached_property
from typing import Final

from tests.migration import pages
from tests.migration.servers import await_serving, field_of, mode_of, state_of
from tests.migration.site import CONFIG_FILE
from tests.migration.story import Story
from tests.provisioning.machines import Machine
from tests.waiting import wait_until
from tools.harness.in_use.task import Outcome
from zkstore.server.takeover.coordinator import Step


def _reboot(story: Story, machines: Sequence[Machine], unit: str) -> None:
    """Kill a service, and start what is enabled. A machine's files would not outlast the end of its systemd."""
    story.site.administer(machines, f"systemctl kill --signal KILL {unit} || true; systemctl stop {unit}")
    story.site.administer(machines, "systemctl daemon-reload; systemctl start multi-user.target")


def _start_in_vain(story: Story, words: str) -> None:
    """Start the new servers beside ZooKeeper. They must refuse, with advice that keeps its data."""
    machines = story.site.new
    await_serving(*story.site.old)
    with story.site.programs.writing():
        story.site.administer(machines, "systemctl enable --now zkstore || true")
        wait_until(lambda: all(state_of(each, "zkstore") == "failed" for each in machines), "both sides run")
    advice = f"journalctl -u zkstore | grep '{words}'"
    wait_until(lambda: all(each.attempt(advice, "root")[0] == 0 for each in machines), "the log gives no advice")
    assert not any(map(mode_of, machines))


# --- before a takeover ----------------------------------------------------------------------------


class _RefusedStart(Story):
    """A mistake after `plan` has passed, in one of the two migrations. So `start` must find it by itself."""

    @cached_property
    def _unlucky_migration(self) -> int:
        return self.rng.choice([1, 2])

    def take_over(self) -> str:
        if self.migration == self._unlucky_migration:
            self.err_and_correct()
            self.site.work(self.site.old, following=self.site.new)
            assert "the old ensemble serves" in self.site.run(self.status_command, exit_code=1)
        return super().take_over()

    def err_and_correct(self) -> None:
        raise NotImplementedError

    def be_refused(self, check: str, command: str = "") -> None:
        output = self.run_without_effect(command or self.start_command, exit_code=1)
        assert re.search(rf"^failed +{check}:", output, re.MULTILINE) and "nothing was changed" in output

    def be_refused_with_edit(self, check: str, edit: str) -> None:
        machine = self.rng.choice(self.site.new)
        self.site.administer([machine], f"cp {CONFIG_FILE} correct.cfg; {edit}; systemctl restart zkstore")
        self.site.work(self.site.old, following=self.site.new)
        self.be_refused(check)
        self.site.administer([machine], f"cp correct.cfg {CONFIG_FILE}; systemctl restart zkstore")


class ClosesTheNewQuorumPorts(_RefusedStart):
    def err_and_correct(self) -> None:
        machine, *others = self.rng.sample(self.site.new, len(self.site.new))
        rule = f"to {machine.address} ipproto tcp dport 2888 prohibit"
        self.site.administer(others, f"ip rule add {rule}")
        self.be_refused("handshakes")
        self.site.administer(others, f"ip rule delete {rule}")


class GivesOneServerAnotherSecret(_RefusedStart):
    def err_and_correct(self) -> None:
        edit = f"""
            echo {self.rng.randbytes(32).hex()} > /etc/zkstore/other-secret
            sed -i /ensembleSecretFile/d {CONFIG_FILE}
            echo zkstore.ensembleSecretFile=/etc/zkstore/other-secret >> {CONFIG_FILE}"""
        self.be_refused_with_edit("handshakes", edit)


class LeavesALimitBehind(_RefusedStart):
    def err_and_correct(self) -> None:
        key = "maxClientCnxns" if self.settings.has_raised_limits else "maxSessionTimeout"
        self.be_refused_with_edit(key, f"sed -i /^{key}=/d {CONFIG_FILE}")


class NamesAnotherService(_RefusedStart):
    def err_and_correct(self) -> None:
        self.be_refused("machines", self.start_command.replace("--service zookeeper", "--service ssh"))


class ForgetsSudo(_RefusedStart):
    def err_and_correct(self) -> None:
        self.be_refused("machines", re.sub("'ssh .*'", "'ssh {host}'", self.start_command))


class OmitsANewServer(_RefusedStart):
    def err_and_correct(self) -> None:
        self.be_refused("servers", self.start_command.replace(",new3:2181", ""))


class OverlooksADeadVoter(_RefusedStart):
    def err_and_correct(self) -> None:
        machine = self.site.audit.leader()
        self.site.administer([machine], "systemctl stop zookeeper")
        self.site.work([each for each in self.site.old if each is not machine], following=self.site.new)
        self.be_refused("machines")
        self.site.administer([machine], "systemctl start zookeeper")


class LosesTheTerminal(Story):
    """The command dies just after it has announced a drawn step. `status` then tells how to go on."""

    def take_over(self) -> str:
        site = self.site
        step = self.rng.choice([Step.PREPARING, Step.STOPPING, Step.PASSING, Step.ARMING, Step.KILLING, Step.ENDING])
        killed_start = f"""
            exec 3< <(PYTHONUNBUFFERED=1 exec {self.start_command})
            grep -m 1 '{step.value}' <&3
            kill -KILL $!"""
        with site.programs.writing():
            code, text = site.laptop.attempt(killed_start)
            assert code == 0, text
            # An old leader whose followers were ended takes a moment to notice. The laws show that it commits nothing.
            wait_until(lambda: len(site.audit.leaders()) == 1, "not exactly one server leads")
        site.audit.check_laws(Outcome(killed_start, True, text))
        site.programs.work()
        status = wait_until(self._settled_status, lambda: site.laptop.attempt(self.status_command))
        site.note(status)
        if "the old ensemble serves" in status:
            ended = [machine for machine in site.old if state_of(machine, "zookeeper", "MainPID") == "0"]
            site.administer(ended, "\n".join(pages.RETURN.lines))
            site.work(site.old, following=site.new)
            return super().take_over()
        for host in re.findall(r"AN OLD SERVER RUNS at (\w+):", status):
            site.administer([site.machines[host]], "systemctl disable --now zookeeper")
        return status

    def _settled_status(self) -> str:
        _, status = self.site.laptop.attempt(self.status_command)
        return status if re.search("the old ensemble serves|the new ensemble commits", status) else ""

    def disable_old_servers(self, output: str) -> None:
        self.site.administer(self.site.old, "systemctl disable zookeeper")


# --- after a takeover -----------------------------------------------------------------------------


class LeavesTheOldServersEnabled(Story):
    def disable_old_servers(self, output: str) -> None:
        _reboot(self, self.site.old, "zookeeper")
        assert {state_of(machine, "zookeeper", "MainPID") for machine in self.site.old} == {"0"}


class KeepsTheObserveLine(Story):
    def remove_observe_line(self) -> None:
        _reboot(self, self.site.new, "zkstore")
        await_serving(*self.site.new)


class StartsAnOldServer(Story):
    def remove_observe_line(self) -> None:
        site, machine = self.site, self.rng.choice(self.site.old)

        def await_count(count: int) -> None:
            wait_until(
                lambda: {int(field_of(each, "mntr", "zk_old_servers_running") or 0) for each in site.new} == {count}
            )

        site.administer([machine], "\n".join(pages.RETURN.lines))
        await_count(1)
        _reboot(self, [site.audit.leader()], "zkstore")
        site.work(site.new)
        output = site.run(self.status_command, exit_code=1)
        assert f"AN OLD SERVER RUNS at {machine.name}:" in output and "Stop and disable ZooKeeper" in output
        site.administer([machine], "systemctl disable --now zookeeper")
        await_count(0)
        super().remove_observe_line()


# --- on the way back ------------------------------------------------------------------------------


class LeavesTheNewServersEnabled(Story):
    def stop_new_servers(self) -> None:
        self.site.administer(self.site.new, "systemctl stop zkstore")

    def start_old_servers(self) -> None:
        super().start_old_servers()
        await_serving(*self.site.old)
        with self.site.programs.writing():
            _reboot(self, self.site.new, "zkstore")
        self.site.work(self.site.old, following=self.site.new)


class LeavesTheNewServersRunning(Story):
    """Both sides then serve, until the operator heeds the fault."""

    def take_new_servers_out(self) -> None:
        pass

    def start_old_servers(self) -> None:
        site = self.site
        super().start_old_servers()
        await_serving(*site.old)
        status = f"zkstore status {pages.GIVE_ADDRESSES.code('new1:')}"
        wait_until(lambda: f"answers at {len(site.old)} of" in site.laptop.attempt(status)[1], "no fault is shown")
        assert all(map(mode_of, site.new))
        site.administer(site.new, "systemctl disable --now zkstore")
        self.put_observe_line_back()
        self.reset_new_servers()


class RetiresTheOldServersTooEarly(Story):
    def go_back(self) -> None:
        self._restart_after(f"echo {pages.CLEAN_UP.code('zkstore.oldServersRetired=')} >> {CONFIG_FILE}")
        assert "does not look for old servers" in self.site.run(self.status_command)
        self._restart_after(f"sed -i /^{pages.RETURN.code('zkstore.oldServersRetired')}/d {CONFIG_FILE}")
        assert "finds no old server" in self.site.run(self.status_command)
        super().go_back()

    def _restart_after(self, edit: str) -> None:
        for machine in self.site.new:
            self.site.administer([machine], f"{edit}; systemctl restart zkstore")
            await_serving(*self.site.new)


class LeavesOneOldServerItsData(Story):
    def hand_out_export(self, source: Machine, machines: list[Machine]) -> None:
        super().hand_out_export(source, self.rng.sample(machines, len(machines) - 1))


class MigratesAgainWithoutAReset(Story):
    def reset_new_servers(self) -> None:
        pass

    def start_old_servers(self) -> None:
        super().start_old_servers()
        _start_in_vain(self, "runs on an export.*zkstore reset")
        super().reset_new_servers()


class ForgetsToPutTheObserveLineBack(Story):
    def put_observe_line_back(self) -> None:
        pass

    def start_old_servers(self) -> None:
        super().start_old_servers()
        _start_in_vain(self, "put zkstore.observe back")
        super().put_observe_line_back()


STORIES: Final[Sequence[type[Story]]] = (
    ClosesTheNewQuorumPorts,
    LeavesTheNewServersEnabled,
    LeavesALimitBehind,
    StartsAnOldServer,
    NamesAnotherService,
    MigratesAgainWithoutAReset,
    GivesOneServerAnotherSecret,
    LeavesTheOldServersEnabled,
    ForgetsSudo,
    LeavesTheNewServersRunning,
    OverlooksADeadVoter,
    KeepsTheObserveLine,
    OmitsANewServer,
    LeavesOneOldServerItsData,
    LosesTheTerminal,
    ForgetsToPutTheObserveLineBack,
    RetiresTheOldServersTooEarly,
)
