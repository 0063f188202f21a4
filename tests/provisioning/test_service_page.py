"""An ensemble's life by the manual, on machines with real systemd, ssh and sudo. Only pip is left out."""

import os
import re
import shutil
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
from tools.harness.old_releases import RELEASES, ROOT
from zkstore import manual
from zkstore.version import VERSION

PYTHON = ".venv/bin/python"
DEPLOY = "sh ensemble/deploy.sh"
NEXT_RELEASE = f"{VERSION}.1"
BUILD_NEXT_RELEASE = f"""
sed 's/"{VERSION}"/"{NEXT_RELEASE}"/' /srv/zkstore/version.py > version.py
sudo mount --bind version.py /srv/zkstore/version.py"""
RUNNING = "zkstore --version; sudo readlink /proc/$(sudo systemctl show --value -p MainPID zkstore)/exe"
STATE = "systemctl show -p MainPID zkstore; grep -r . /etc/zkstore /opt/zkstore/bin"
USE_BUSYBOX = """
for each in sh awk cat chmod chown cmp cp cut date find grep head install ln ls mkdir mv paste rm sed sleep sync tail tr
do
    ln -s "$(command -v busybox)" /usr/local/bin/$each
done"""
HOLD_RESTART = r"""
printf '%s\n' '#!/bin/sh' '[ $1 != restart ] || { echo restarting; read -r _; }' 'exec /usr/bin/systemctl "$@"' > held
install held /usr/local/bin/systemctl"""
PRESS_CTRL_C = """
import contextlib, os, pty, signal
child, terminal = pty.fork()
if not child:
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    os.execlp("sh", "sh", "ensemble/deploy.sh", "zk1", "zk2", "zk3")
with contextlib.suppress(OSError):
    for line in open(terminal):
        print(line, end="")
        if "restarting" in line:
            os.write(terminal, b"\\x03\\n")
exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
"""
LOAD = """
import contextlib, itertools, select, sys
from zkstore.client import connect_blocking, read_profile
from zkstore.errors import NodeExistsError

settings = read_profile(sys.argv[1]) | {"timeout_ms": 40_000}
with contextlib.ExitStack() as stack:
    servers = settings.pop("servers")
    # One client has no other server than the first.
    clients = [stack.enter_context(connect_blocking(each, **settings)) for each in (servers.split(",")[0], servers)]
    sessions = {client.create(f"{sys.argv[2]}/session-", ephemeral=True, sequential=True): client for client in clients}
    ids = [client.session_id for client in clients]
    print("ready", flush=True)
    acknowledged = []
    for client in itertools.cycle(clients):
        if select.select([sys.stdin], [], [], 0.1)[0]:
            break
        with contextlib.suppress(NodeExistsError):
            client.retry(client.create, f"{sys.argv[2]}/{len(acknowledged)}", tries_max=None)
        acknowledged.append(str(len(acknowledged)))
    assert [client.retry(client.set, path, b"").ephemeral_owner for path, client in sessions.items()] == ids
    assert acknowledged and set(acknowledged) <= set(client.retry(client.children, sys.argv[2]))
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
    for tls in (None, context(), context("other/client-super/client.pem")):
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

    def attempt(self, script: str) -> tuple[int, str]:
        return self.machine.attempt(self._exports + script)

    def run(self, script: str) -> str:
        script = self._exports + script
        self._exports = "".join(re.findall(r"^(?:export ZKSTORE|\. \.venv).*\n", script, re.MULTILINE))
        return self.machine.run(script)

    def follow(self, heading: str, page: str = "service", *, hosts: str = "zk1 zk2 zk3") -> list[str]:
        """Run the blocks of a section, and return the output of each."""
        outputs = []
        for language, text in blocks_of(heading, page):
            pip = BUILD_NEXT_RELEASE if page == "upgrade" else LINK_INSTEAD_OF_PIP
            script = re.sub(r"python3 -m pip .*", pip.replace("\\", r"\\"), text).replace("zk1 zk2 zk3", hosts)
            script = script.replace("zk5", "zk4")  # One spare machine stands for both of the page's new hosts.
            outputs.append(self.run(f"{PYTHON} -c {quote(text)}" if language == "py" else script))
        assert outputs
        return outputs


def blocks_of(heading: str, page: str = "service") -> list[tuple[str, str]]:
    section = manual.page(page).partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    return re.findall(r"^```(\w+)\n(.*?)^```", section, re.MULTILINE | re.DOTALL)


def outcomes(output: str) -> str:
    return ", ".join(re.findall(r"^server (\d: \w+)", output, re.MULTILINE))


@pytest.fixture
def machines(tmp_path: Path) -> Iterator[dict[str, Machine]]:
    with booted(tmp_path, "laptop", "zk1", "zk2", "zk3", "zk4") as machines:
        yield machines
        for machine in machines.values():
            if machine.is_on:
                sys.stdout.write(log := machine.attempt("journalctl -q -u 'zkstore*'", "root")[1])
                assert "Traceback" not in log and "not permitted" not in log and "Read-only file" not in log
                assert "zkstore-" not in machine.run("ls -A"), "a copy of a server's keys was left behind"


@pytest.fixture
def operator(machines: dict[str, Machine]) -> Operator:
    operator = Operator(machines["laptop"])
    operator.follow("Install zkstore", "install")
    return operator


@contextmanager
def load(operator: Operator) -> Iterator[None]:
    """Write all the time. No acknowledged write and no session may be lost."""
    operator.run("zkstore init --client load; zkstore shell create /load '' x509:CN=load:cdrwa")
    command = operator.machine.command(f"{PYTHON} -c {quote(LOAD)} ensemble/client-load /load")
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None and process.stdout.readline() == "ready\n"
            yield
            process.communicate(timeout=DEADLINE_S)
            assert process.returncode == 0
        finally:
            process.kill()


def await_voters(operator: Operator, *hosts: str) -> None:
    def voters() -> list[str]:
        return re.findall(r"server\.\d=(\w+).*participant", operator.run("zkstore shell config"))

    wait_until(lambda: voters() == list(hosts), voters)


def test_six_commands_lead_from_a_clone_to_three_servers() -> None:
    (_, install), (_, start) = blocks_of("Install zkstore", "install")[0], blocks_of("Start the ensemble")[0]
    assert len((install + start).splitlines()) <= 6 and (install + start).count(" pip ") == 1


@pytest.mark.heavy
@pytest.mark.first
@pytest.mark.interop
def test_an_ensemble_lives_by_the_manual_and_loses_no_write_and_no_session(
    machines: dict[str, Machine], operator: Operator
) -> None:
    require("/usr/share/zookeeper/bin/zkCli.sh", "openssl", "curl", "busybox")
    zk1 = machines["zk1"]
    machines["zk2"].run("mkdir /var/lib/zkstore; mount -t tmpfs -o size=256M disk /var/lib/zkstore", "root")
    machines["zk2"].run(USE_BUSYBOX, "root")
    started, status = operator.follow("Start the ensemble")
    assert outcomes(started) == "1: started, 2: started, 3: started"
    assert len(re.findall(r"^zk\d\S* +(?:leader|follower)", status, re.MULTILINE)) == 3

    assert ["hello" in output.splitlines() for output in operator.follow("Connect a client")] == [True] * 4
    for command in ("create /other", "setAcl / auth::cdrwa", "create /zookeeper/quota/shop"):
        assert (
            "Insufficient permission" in operator.attempt(f"zkstore shell --profile ensemble/client-shop {command}")[1]
        )
    operator.run("zkstore shell create /open; zkstore lead zk2:2281; zkstore backup now.zkb; zkstore diff now.zkb")
    operator.run("printf 'create /large %0900000d x509:CN=nobody:r' 0 | zkstore shell")
    wait_until(lambda: "/large" in operator.run("zkstore status --wait 1m"))  # Only super's login gets this warning.
    scraped = operator.run("curl -sS --cacert ensemble/browser.pem https://zk1:8080/metrics")
    assert "zkstore_" in scraped and "shop" not in scraped
    zk1.run("sudo zkstore top --once; sudo zkstore scrub")
    check_that_a_stranger_stays_out(operator, zk1)
    check_that_mistakes_overwrite_nothing(operator, zk1)
    assert ".zkb" in operator.follow("Check the backups", "backup")[0]

    with load(operator):
        check_that_ctrl_c_stops_after_the_present_host(operator, zk1)
        (upgraded,) = operator.follow("Upgrade a service", "upgrade")
        assert (
            outcomes(upgraded) == "2: restarted, 3: restarted, 1: restarted" and f"release: {NEXT_RELEASE}" in upgraded
        )
        check_that_a_bad_setting_leaves_the_server_up(operator, machines["zk2"])
        check_that_a_full_disk_is_seen(operator, machines["zk2"])
        operator.run("zkstore lead zk1:2281")  # The first server to restart must then hand over.
        machines["zk3"].power_off()
        check_that_a_renewal_goes_past_a_dead_host(operator)
        operator.run("cp -r ensemble former; zkstore init --rotate secret password")
        replaced = outcomes(operator.follow("Replace a host")[0])
        assert replaced == "3: started, 1: restarted, 2: restarted, 3: restarted, 1: restarted, 2: restarted"
        await_voters(operator, "zk1", "zk2", "zk4")
        check_that_a_revoked_client_is_thrown_out(operator)
        check_that_the_old_secret_and_password_are_void(operator, zk1)

    zk1.run("systemctl stop zkstore-backup.timer zkstore-backup", "root")  # The newest backup must lack the damage.
    operator.run("zkstore shell set /shop ruined")
    operator.follow("Restore a service from a backup", "recovery", hosts="zk1 zk2 zk4")
    assert operator.run("zkstore shell get /shop") == "hello\n"


def check_that_a_stranger_stays_out(operator: Operator, server: Machine) -> None:
    assert set(re.findall(r":(\d+) ", server.run("ss -Hltun"))) == {"22", "2281", "2888", "8080"}
    operator.run("zkstore init --dir other --program /opt/zkstore/bin/zkstore zk1 zk2 zk3 laptop")
    operator.run(f"{PYTHON} -c {quote(STRANGER)}")
    # Its server trusts the ensemble's authority, whose certificate is public, but has a certificate of another.
    operator.run("""
        cp ensemble/server-zk1/*crl.pem ensemble/server-zk1/ca.pem other/server-laptop
        cd other/server-laptop
        sed -i "s,/etc/zkstore,$PWD,; s,/var/lib/zkstore,$PWD/data," zoo.cfg
        touch log
        zkstore serve zoo.cfg --my-id 4 > log 2>&1 &
        until grep -q 'does not trust our certificate' log; do kill -0 $!; sleep 0.1; done
        kill $!; wait
        ! grep 'serves clients' log""")


def check_that_mistakes_overwrite_nothing(operator: Operator, zk1: Machine) -> None:
    operator.run("scp -rp other ensemble/server-zk[12] zk1:")
    install = "sudo sh server-zk1/install.sh"
    assert zk1.run(install) == "server 1: unchanged\n"
    zk1.run("echo '# on the host' >> /etc/zkstore/zkstore-backup; echo '# new' >> server-zk1/zkstore-backup", "root")
    files = "grep -r . /etc/zkstore /var/lib/zkstore/myid /opt/zkstore/bin"
    before = zk1.run(files, "root")
    for_another_python = "cd server-zk1/wheels; mv lmdb-*.whl lmdb-1.4-cp39-cp39-linux_armv7l.whl; cd"
    for script, message in {
        "sh server-zk1/install.sh": "run this as root",
        "sudo sh server-zk2/install.sh": "holds server 1, but this is the folder of server 2",
        "sudo sh other/server-zk1/install.sh": "belongs to another ensemble",
        "sudo zkstore init --dir other --renew": "it belongs to ops, and you are root",
        install: "/etc/zkstore/zkstore-backup was written or edited by hand",
        f"{for_another_python}; {install}": "cannot use lmdb-1.4-cp39-cp39-linux_armv7l.whl, made for Python 3.9",
        f"sudo chown ops /var/lib/zkstore/myid; {install}": "/var/lib/zkstore/myid belongs to ops",
    }.items():
        code, output = zk1.attempt(script)
        assert code == 1 and message in output, output
    assert zk1.run(files, "root") == before
    zk1.run("chown zkstore /var/lib/zkstore/myid; sed -i '$d' /etc/zkstore/zkstore-backup", "root")


def check_that_a_bad_setting_leaves_the_server_up(operator: Operator, zk2: Machine) -> None:
    def deploy_with(line: str) -> str:
        settings = "ensemble/server-zk2/zoo.cfg"
        code, output = operator.attempt(f"echo {line} >> {settings}; {DEPLOY} zk2 zk3")
        operator.run(f"sed -i '$d' {settings}")
        assert code == 1 and "stopped at zk2" in output and not outcomes(output), output
        return output

    process, files = "sudo systemctl show -p MainPID zkstore", "cat /etc/zkstore/zoo.cfg"
    before = zk2.run(process), zk2.run(files, "root")
    assert "/etc/zkstore/users" in deploy_with("java.security.auth.login.config=/etc/zkstore/users")
    assert zk2.run(process) == before[0]
    assert "runs with its former program and files again" in deploy_with("clientPort=22")  # Only a start finds that.
    assert zk2.run(files, "root") == before[1] and "serving" in zk2.run("sudo systemctl show -p StatusText zkstore")


def check_that_a_full_disk_is_seen(operator: Operator, zk2: Machine) -> None:
    zk2.attempt("cat /dev/zero > /var/lib/zkstore/filler", "root")
    wait_until(lambda: "the disk is full on server 2" in operator.attempt("zkstore status --ok-to-stop zk1")[1])
    assert operator.attempt("zkstore status")[0] == 1
    zk2.run("rm /var/lib/zkstore/filler", "root")
    operator.run("zkstore status --wait 1m")


def check_that_a_renewal_goes_past_a_dead_host(operator: Operator) -> None:
    former = operator.run("openssl x509 -in ensemble/server-zk1/server.pem")
    code, output = operator.attempt(f"{blocks_of('Renew the certificates')[0][1].strip()} zk3 zk1 zk2")
    assert (code, outcomes(output)) == (1, "1: reloaded, 2: reloaded") and "skipped: zk3." in output, output
    renewed = operator.run("openssl x509 -in ensemble/server-zk1/server.pem")
    assert renewed != former
    ask = "for port in 2281 2888 8080; do openssl s_client -connect zk1:$port || true; done"
    wait_until(lambda: operator.run(ask).count(renewed) == 3)


def check_that_a_revoked_client_is_thrown_out(operator: Operator) -> None:
    holder = "zkstore lock --profile ensemble/client-shop /shop/lock -- sleep 1d"
    operator.run(f"{holder} > holder.log 2>&1 &")
    wait_until(lambda: "lock" in operator.attempt("zkstore shell ls /shop/lock")[1].partition("[")[2])
    assert "restarted" not in operator.follow("Revoke a certificate")[0]
    closed = "for host in zk1 zk2 zk4; do ssh $host sudo journalctl -u zkstore; done"
    wait_until(lambda: re.search(r"session \w+\) closed: TLS: its certificate was revoked", operator.run(closed)))
    for folder in ("client-shop/client", "server-zk3/server"):
        ask = f"openssl s_client -quiet -cert ensemble/{folder}.pem -connect zk4:2281"
        assert "certificate revoked" in operator.attempt(ask)[1]


def check_that_the_old_secret_and_password_are_void(operator: Operator, zk1: Machine) -> None:
    secret = operator.run("cat former/private/secret")
    assert zk1.run("cat /etc/zkstore/secret", "root") == operator.run("cat ensemble/private/secret") != secret
    operator.run("zkstore shell create /by-super")
    assert "Insufficient permission" in operator.attempt("zkstore shell --profile former/client-super create /other")[1]
    code, output = operator.attempt("sh former/deploy.sh")
    assert code == 1 and "so no host was changed" in output, output
    code, output = zk1.attempt("sudo sh server-zk1/install.sh --force")
    assert code == 1 and "has a change that this folder lacks" in output, output


def check_that_ctrl_c_stops_after_the_present_host(operator: Operator, zk1: Machine) -> None:
    zk1.run(HOLD_RESTART, "root")
    edit = "echo '# edited' | tee -a ensemble/server-*/zoo.cfg"
    code, output = operator.attempt(f"{edit}; {PYTHON} -c {quote(PRESS_CTRL_C)}")
    assert (code, outcomes(output)) == (1, "1: restarted") and "interrupted at zk1" in output, output
    zk1.run("rm /usr/local/bin/systemctl", "root")


@pytest.mark.heavy
def test_a_service_rolls_from_the_last_release_and_back(machines: dict[str, Machine], tmp_path: Path) -> None:
    operator, zk1 = Operator(machines["laptop"]), machines["zk1"]
    install_last_release(operator, tmp_path)
    operator.follow("Start the ensemble")
    operator.follow("Connect a client")
    former = zk1.run(RUNNING)
    assert not former.startswith(f"zkstore {VERSION}\n")

    with load(operator):
        operator.run("rm -r .venv; /usr/local/bin/python3.15 -m venv --without-pip .venv")
        operator.run(LINK_INSTEAD_OF_PIP)
        zk1.run("rm /usr/local/bin/python3*", "root")
        before = zk1.run(STATE, "root")
        code, output = operator.attempt(f"zkstore init --upgrade; {DEPLOY} zk1 zk2 zk3")
        assert code == 1 and "this host needs Python 3.15; install it" in output, output
        assert not outcomes(output) and zk1.run(STATE, "root") == before

        zk1.run("ln -s /opt/python/bin/python3.15 /usr/local/bin", "root")
        assert outcomes(operator.run(DEPLOY)).count("restarted") == 3
        assert zk1.run(RUNNING) == f"zkstore {VERSION}\n/opt/python/bin/python3.15\n"
        assert outcomes(operator.follow("Downgrade a service", "upgrade")[0]).count("restarted") == 3
        assert zk1.run(RUNNING) == former
    assert operator.run("zkstore shell get /shop") == "hello\n"


def install_last_release(operator: Operator, scratch: Path) -> None:
    """Install it into .venv, with its own libraries. pip runs outside, because the machines reach no index."""
    archive = subprocess.check_output(
        ["git", "archive", RELEASES[-1], "pyproject.toml", "README.md", "zkstore"], cwd=ROOT
    )
    (source := scratch / "release").mkdir()
    subprocess.run(["tar", "-x", "-C", source], input=archive, check=True)
    pip = [sys.executable, "-m", "pip", "install", "-qq", "--target", "libraries", "."]
    subprocess.run([*pip, "kazoo"], cwd=source, env=os.environ | {"ZKSTORE_COMPILED": "false"}, check=True)
    shutil.copytree(source / "libraries", operator.machine.home / "libraries")
    link = LINK_INSTEAD_OF_PIP.replace("/srv /srv/libraries", "$PWD/libraries")
    operator.run(f"/usr/local/bin/python3.15 -m venv --without-pip .venv{link}\n. .venv/bin/activate\n")


@pytest.mark.long
def test_one_server_grows_to_four_and_shrinks_by_the_printed_commands(
    machines: dict[str, Machine], operator: Operator
) -> None:
    def init(arguments: str) -> None:
        printed = re.findall(r"^  (.*\n)", operator.run(f"zkstore init {arguments}"), re.MULTILINE)
        assert outcomes(operator.run("".join(printed)))
        operator.run("zkstore status --wait 1m")

    init("--plain-port zk1")
    refusal = operator.attempt("ZKSTORE_PROFILE= zkstore shell --server zk1 create /mine")[1]
    assert "Insufficient permission" in refusal
    with load(operator):
        init("--add zk2 zk3")
        assert outcomes(operator.follow("Add a server")[0]) == "4: started, 2: restarted, 1: restarted, 3: restarted"
        await_voters(operator, "zk1", "zk2", "zk3", "zk4")
        init("--remove zk2")
        await_voters(operator, "zk1", "zk3", "zk4")
        machines["zk2"].run("sudo systemctl start zkstore")
        wait_until(lambda: "our certificate was revoked" in machines["zk2"].run("sudo journalctl -u zkstore"))
        machines["zk1"].run("sudo systemctl kill --signal KILL zkstore")
        operator.run("zkstore status --wait 1m")


@pytest.mark.long
def test_an_ensemble_goes_back_a_release_and_outlives_its_folder_and_two_hosts(
    machines: dict[str, Machine], operator: Operator
) -> None:
    operator.follow("Start the ensemble")
    operator.follow("Connect a client")
    with load(operator):
        operator.follow("Upgrade a service", "upgrade")
        operator.follow("Downgrade a service", "upgrade")
        assert machines["zk3"].run("zkstore --version") == f"zkstore {VERSION}\n"
        operator.follow("Change a setting")
        assert "bob" in operator.run("zkstore shell --profile ensemble/client-shop --auth sasl:bob:builder whoami")
        assert outcomes(operator.follow("Change the secret and super's password")[0]).count("restarted") == 6
        operator.run("mv ensemble lost")
        for _, script in blocks_of("A lost ensemble folder", "recovery")[:2]:
            operator.run(script)
        for folder in ("lost", "ensemble"):
            assert operator.run(f"zkstore shell --profile {folder}/client-shop get /shop") == "hello\n"
    operator.run(blocks_of("A lost ensemble folder", "recovery")[2][1])
    assert operator.attempt("zkstore shell --profile lost/client-shop --timeout 2s get /shop")[0]
    machines["zk2"].power_off()
    machines["zk3"].run(
        "systemctl stop zkstore; rm -r /etc/zkstore /var/lib/zkstore /etc/systemd/system/zkstore*", "root"
    )
    operator.run(f"zkstore init --upgrade --replace zk2 zk4 --replace zk3 zk3; {DEPLOY}; zkstore status --wait 1m")
    assert operator.run("zkstore shell --profile ensemble/client-shop --server zk4 get /shop") == "hello\n"


@pytest.mark.long
def test_changes_follow_each_other_while_a_host_is_dead_and_the_folder_is_lost(
    machines: dict[str, Machine], operator: Operator
) -> None:
    operator.follow("Start the ensemble")
    with load(operator):
        machines["zk3"].power_off()
        operator.run("mv ensemble lost")
        code, output = operator.attempt(blocks_of("A lost ensemble folder", "recovery")[0][1].replace(" zk3", ""))
        assert code == 1 and "not restarted: zk1 zk2, " in output and "--replace OLD NEW" in output, output
        operator.run("zkstore init --client shop; zkstore shell --profile ensemble/client-shop --server zk2 ls /")

        code, output = operator.attempt(f"zkstore init --rotate secret; zkstore init --revoke shop; {DEPLOY}")
        assert (code, outcomes(output)) == (1, "1: reloaded, 2: reloaded"), output
        ask = "openssl s_client -quiet -cert ensemble/client-shop/client.pem -connect zk2:2281"
        assert "certificate revoked" in operator.attempt(ask)[1]

        operator.run(f"zkstore init --upgrade --replace zk3 zk4; {DEPLOY}; zkstore status --wait 1m")
        await_voters(operator, "zk1", "zk2", "zk4")
        operator.run("zkstore shell create /by-super")


@pytest.mark.long
def test_a_host_returns_after_the_others_have_moved_to_a_new_authority(
    machines: dict[str, Machine], operator: Operator
) -> None:
    operator.follow("Start the ensemble")
    machines["zk3"].run("systemctl stop zkstore ssh", "root")
    operator.run("mv ensemble lost")
    operator.run(blocks_of("A lost ensemble folder", "recovery")[0][1].replace(" zk3", "").replace(DEPLOY, ""))
    output = operator.attempt(f"zkstore init --renew; {DEPLOY} --force")[1]
    assert outcomes(output) == "1: reloaded, 2: reloaded, 1: restarted, 2: restarted", output
    output = operator.attempt(f"zkstore init --revoke former-authority; {DEPLOY}")[1]
    assert outcomes(output) == "1: reloaded, 2: reloaded", output
    machines["zk3"].run("systemctl start zkstore ssh", "root")
    operator.run(f"{DEPLOY}; zkstore status --wait 1m")

    # Halfway through a new password, the members differ in whom they admit, but the next one may restart.
    operator.run(f"zkstore init --rotate password; {DEPLOY} zk1; zkstore status --ok-to-stop zk2 --wait 1m")
    assert operator.attempt("zkstore status")[0] == 1
    operator.run(f"{DEPLOY}; zkstore status --wait 1m")


@pytest.mark.long
def test_a_host_with_wrong_settings_stops_no_server_and_a_deploy_needs_no_port_on_localhost(
    machines: dict[str, Machine], operator: Operator
) -> None:
    operator.follow("Start the ensemble", hosts="zk1 zk2")
    operator.run("zkstore init --replace zk2 zk3; echo initLimit=soon >> ensemble/server-zk3/zoo.cfg")
    code, output = operator.attempt(DEPLOY)
    assert code == 1 and "initLimit=soon" in output, output
    machines["zk2"].run("systemctl is-active zkstore", "root")
    machines["zk3"].run("test ! -e /etc/zkstore")
    operator.run(f"sed -i '$d' ensemble/server-zk3/zoo.cfg; {DEPLOY}")

    operator.run("echo secureClientPortAddress=10.0.0.2 >> ensemble/server-zk1/zoo.cfg")
    operator.run(f"zkstore init --remove zk3; {DEPLOY}")
    await_voters(operator, "zk1")
    operator.run(f"echo admin.enableServer=false >> ensemble/server-zk1/zoo.cfg; {DEPLOY}")


@pytest.mark.long
def test_a_server_is_added_before_the_dead_one_is_removed(machines: dict[str, Machine], operator: Operator) -> None:
    operator.follow("Start the ensemble")
    with load(operator):
        machines["zk3"].power_off()
        code, output = operator.attempt(f"zkstore init --add zk4; {DEPLOY}")
        assert code == 1 and "not restarted: zk1 zk2, " in output, output
        operator.run(f"zkstore init --remove zk3; {DEPLOY}; zkstore status --wait 1m")
        await_voters(operator, "zk1", "zk2", "zk4")
