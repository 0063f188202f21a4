"""The manual's page on the service, followed on machines with real systemd, ssh and sudo. Only pip is left out."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from shlex import quote

import pytest

from tests.provisioning.machines import LINK_INSTEAD_OF_PIP, Machine, booted
from tests.trials import require
from tests.waiting import DEADLINE_S, wait_until
from zkstore import manual

PYTHON = "/opt/zkstore/bin/python"
SESSIONS = """
import contextlib, sys
from zkstore.client import connect_blocking, read_profile

settings = read_profile("ensemble/client-super") | {"timeout_ms": 40_000}
with contextlib.ExitStack() as stack:
    servers = settings.pop("servers").split(",")
    clients = {f"/{each}": stack.enter_context(connect_blocking(each, **settings)) for each in servers}
    for path, client in clients.items():
        client.create(path, ephemeral=True)
    print("ready", flush=True)
    sys.stdin.read()
    for path, client in clients.items():
        assert client.retry(client.set, path, b"still here").ephemeral_owner == client.session_id
"""
STRANGER = """
import socket, ssl, struct, urllib.error, urllib.request

OPEN = "/api/v1/storage/open"
ROUTES = [("GET", OPEN), ("PUT", f"{OPEN}?version=0"), ("POST", f"{OPEN}/child"), ("GET", "/commands/snapshot")]

def context(certificate=None):
    made = ssl._create_unverified_context()
    if certificate:
        made.load_cert_chain(certificate)
    return made

def gets_session(host, port, tls):
    try:
        connection = socket.create_connection((host, port))
        connection = tls.wrap_socket(connection) if tls else connection
        connection.sendall(struct.pack(">iiqiqi16s?", 45, 0, 0, 9000, 0, 16, b"", False))
        return connection.recv(4) == struct.pack(">i", 37)
    except OSError:
        return False

def status(url, method, login):
    headers = {"Content-Type": "application/json"} | ({"Authorization": login} if login else {})
    request = urllib.request.Request(url, None if method == "GET" else b'{"data": "x"}', headers, method=method)
    try:
        return urllib.request.urlopen(request, context=context()).status
    except urllib.error.HTTPError as error:
        return error.code

for host in ("zk1", "zk2", "zk3"):
    for tls in (None, context(), context("ensemble/client-super/client.pem")):
        assert not gets_session(host, 2281, tls) and not gets_session(host, 2888, tls)
    for login in (None, "digest super:guess"):
        for method, path in ROUTES:
            assert (code := status(f"https://{host}:8080{path}", method, login)) in (401, 403), (method, path, code)
"""


class Operator:
    """Types commands on a machine, and keeps the variables that they export."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self._exports = ""

    def run(self, script: str) -> str:
        script = self._exports + script
        self._exports = "".join(re.findall(r"^export ZKSTORE.*\n", script, re.MULTILINE))
        return self.machine.run(script)

    def follow(self, heading: str) -> list[str]:
        """Run the blocks of a section, and return the output of each."""
        section = manual.page("service").partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
        outputs = []
        for language, text in re.findall(r"^```(\w+)\n(.*?)^```", section, re.MULTILINE | re.DOTALL):
            script = re.sub(r"sudo python3 -m pip .*", lambda _: LINK_INSTEAD_OF_PIP, text)
            outputs.append(self.run(f"{PYTHON} -c {quote(text)}" if language == "py" else script))
            assert loop_in(text).split() == loop_in(outputs[-1]).split(), "the page has the loop that init prints"
        assert outputs
        return outputs


def loop_in(text: str) -> str:
    return "".join(re.findall(r"for host in .*?done\n", text, re.DOTALL))


def outcomes(output: str) -> str:
    assert "install.sh on" not in output, output
    return ", ".join(re.findall(r"^server (\d: \w+)", output, re.MULTILINE))


@pytest.fixture
def machines(tmp_path: Path) -> Iterator[dict[str, Machine]]:
    with booted(tmp_path, "laptop", "zk1", "zk2", "zk3", "zk4") as machines:
        for machine in machines.values():
            Operator(machine).follow("Install zkstore")
        yield machines
        for machine in machines.values():
            sys.stdout.write(log := log_of(machine))
            assert "Traceback" not in log and "not permitted" not in log and "Read-only file" not in log


def log_of(machine: Machine) -> str:
    return machine.attempt("journalctl -q -u 'zkstore*'", "root")[1]


@contextmanager
def sessions_that_must_live(machine: Machine) -> Iterator[None]:
    """Hold a session at each server."""
    command = machine.command(f"{PYTHON} -c {quote(SESSIONS)}")
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None and process.stdout.readline() == "ready\n"
            yield
            process.communicate(timeout=DEADLINE_S)
            assert process.returncode == 0
        finally:
            process.kill()


def await_voters(operator: Operator, *numbers: int) -> None:
    def voters() -> list[str]:
        return re.findall(r"server\.(\d)=.*participant", operator.run("zkstore shell config"))

    wait_until(lambda: voters() == list(map(str, numbers)), voters)


@pytest.mark.heavy
@pytest.mark.first
@pytest.mark.interop
def test_the_page_leads_to_a_closed_ensemble_that_grows_and_is_renewed(machines: dict[str, Machine]) -> None:
    require("/usr/share/zookeeper/bin/zkCli.sh", "openssl")
    operator = Operator(machines["laptop"])
    started, status = operator.follow("Start the ensemble")
    assert outcomes(started) == "1: started, 2: started, 3: started"
    assert len(re.findall(r"^zk\d\S* +(?:leader|follower)", status, re.MULTILINE)) == 3

    assert ["hello" in output.splitlines() for output in operator.follow("Connect a client")] == [True] * 4
    for command in ("create /other", "setAcl / auth::cdrwa", "create /zookeeper/quota/shop"):
        refusal = operator.machine.attempt(f"zkstore shell --profile ensemble/client-shop {command}")[1]
        assert "Insufficient permission" in refusal
    operator.run("zkstore shell create /open; zkstore lead zk2:2281; zkstore backup now.zkb; zkstore diff now.zkb")
    operator.run("printf 'create /large %0900000d x509:CN=nobody:r' 0 | zkstore shell")
    wait_until(lambda: "/large" in operator.run("zkstore status --wait 1m"))  # Only super's login gets this warning.
    machines["zk1"].run("sudo zkstore top --once; sudo zkstore scrub")
    check_that_a_stranger_stays_out(machines["zk4"], machines["zk1"])
    check_that_mistakes_overwrite_nothing(operator, machines["zk1"])

    with sessions_that_must_live(operator.machine):
        assert outcomes(operator.follow("Add a server")[0]) == "4: started, 1: restarted, 2: restarted, 3: restarted"
        await_voters(operator, 1, 2, 3, 4)
        former = operator.run("openssl x509 -in ensemble/server-zk1/server.pem")
        assert outcomes(operator.follow("Renew the certificates")[0]).count("reloaded") == 4
        renewed = operator.run("openssl x509 -in ensemble/server-zk1/server.pem")
        assert renewed != former
        ask = "for port in 2281 2888 8080; do openssl s_client -connect zk1:$port || true; done"
        wait_until(lambda: operator.run(ask).count(renewed) == 3)
    assert ".zkb" in operator.follow("Check the backups")[0]


def check_that_a_stranger_stays_out(stranger: Machine, server: Machine) -> None:
    assert set(re.findall(r":(\d+) ", server.run("ss -Hltun"))) == {"22", "2281", "2888", "8080"}
    stranger.run(f"zkstore init zk1 zk2 zk3 zk4; {PYTHON} -c {quote(STRANGER)}")
    # Its server trusts the ensemble's authority, whose certificate is public, but has a certificate of another.
    stranger.run(f"""
        cd ensemble/server-zk4
        echo {quote(server.run("cat /etc/zkstore/ca.pem", "root"))} > ca.pem
        sed -i "s,/etc/zkstore,$PWD,; s,/var/lib/zkstore,$PWD/data," zoo.cfg
        touch log
        zkstore serve zoo.cfg --my-id 4 > log 2>&1 &
        until grep -q 'does not trust our certificate' log; do kill -0 $!; sleep 0.1; done
        kill $!; wait
        ! grep 'serves clients' log""")


def check_that_mistakes_overwrite_nothing(operator: Operator, zk1: Machine) -> None:
    operator.run("zkstore init --dir other zk1; scp -rp other ensemble/server-zk[12] zk1:")
    install = "sudo sh server-zk1/install.sh"
    assert zk1.run(install) == "server 1: unchanged\n"
    zk1.run("echo '# on the host' >> /etc/zkstore/zkstore-backup; echo '# new' >> server-zk1/zkstore-backup", "root")
    files = "grep -r . /etc/zkstore /var/lib/zkstore/myid"
    before = zk1.run(files, "root")
    for script, message in {
        "sh server-zk1/install.sh": "run this as root",
        "sudo sh server-zk2/install.sh": "holds server 1, but this is the folder of server 2",
        "sudo sh other/server-zk1/install.sh": "belongs to another ensemble",
        "sudo zkstore init --dir other --renew": "it belongs to ops, and you are root",
        install: "/etc/zkstore/zkstore-backup was written or edited by hand",
        f"sudo chown ops /var/lib/zkstore/myid; {install}": "/var/lib/zkstore/myid belongs to ops",
    }.items():
        code, output = zk1.attempt(script)
        assert code == 1 and message in output, output
    assert zk1.run(files, "root") == before
    zk1.run("sudo chown zkstore /var/lib/zkstore/myid")


@pytest.mark.long
def test_one_server_grows_to_four_and_shrinks_by_the_printed_commands(machines: dict[str, Machine]) -> None:
    operator = Operator(machines["laptop"])

    def init(arguments: str) -> None:
        printed = re.findall(r"^  (.*\n)", operator.run(f"zkstore init {arguments}"), re.MULTILINE)
        assert outcomes(operator.run("".join(printed)))
        operator.run("zkstore status --wait 1m")

    init("--plain-port zk1")
    assert "Insufficient permission" in machines["zk4"].attempt("zkstore shell --server zk1 create /mine")[1]
    with sessions_that_must_live(operator.machine):
        init("--add zk2 zk3 zk4")
        await_voters(operator, 1, 2, 3, 4)
        init("--remove zk2")
        await_voters(operator, 1, 3, 4)
        machines["zk1"].run("sudo systemctl kill --signal KILL zkstore")
        operator.run("zkstore status --wait 1m")
