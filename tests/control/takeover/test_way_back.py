"""The commands that a takeover prints, run word for word on a machine where systemd runs Apache's servers.

The other real takeovers find the servers by pid files, for which no commands are printed.
"""

import re
import shlex
from pathlib import Path

import pytest

from tests.offline.backup.apache_server import require_apache
from tests.provisioning.machines import LINK_INSTEAD_OF_PIP, booted
from tests.waiting import wait_until
from tools.harness.servers import under_test

IDS = (1, 2, 3)
OLD, NEW = (",".join(f"127.0.0.1:{base + n}" for n in IDS) for base in (2180, 2190))
TAKEOVER = f"zkstore takeover {{}} {NEW} --run 'sh -c' --service 'zookeeper{{{{id}}}}'"
SET_UP = """
for n in 1 2 3; do
    mkdir old$n new$n
    echo $n | tee old$n/myid > new$n/myid
    common="tickTime=500 initLimit=120 syncLimit=120 maxSessionTimeout=600000 admin.enableServer=false"
    printf '%s\\n' $common dataDir=$PWD/old$n clientPort=218$n preAllocSize=64 forceSync=no \\
        server.1=127.0.0.1:2881:3881 server.2=127.0.0.1:2882:3882 server.3=127.0.0.1:2883:3883 > old$n.cfg
    printf '%s\\n' $common dataDir=$PWD/new$n clientPort=219$n \\
        zkstore.observe=127.0.0.1:2881,127.0.0.1:2882,127.0.0.1:2883 \\
        server.1=127.0.0.1:2891:3891 server.2=127.0.0.1:2892:3892 server.3=127.0.0.1:2893:3893 > new$n.cfg
    printf '%s\\n' [Service] Restart=always "ExecStart=$APACHE $PWD/old$n.cfg" \\
        [Install] WantedBy=multi-user.target > /etc/systemd/system/zookeeper$n.service
    printf '%s\\n' [Service] "ExecStart=$PWD/.venv/bin/zkstore serve $PWD/new$n.cfg" > /etc/systemd/system/new$n.service
done
ln -s $PWD/.venv/bin/zkstore /usr/local/bin
systemctl enable --now zookeeper1 zookeeper2 zookeeper3
systemctl start new1 new2 new3
"""
GIVE_THE_DATA = """
zkstore export --format apache new1 exported
systemctl stop new1 new2 new3
for n in 1 2 3; do mv old$n stale$n; cp -r exported old$n; cp stale$n/myid old$n; done
"""
"""The steps of "Return to ZooKeeper" in the manual."""


@pytest.mark.heavy
@pytest.mark.interop
def test_the_old_servers_are_disabled_and_come_back_with_every_write(tmp_path: Path) -> None:
    require_apache()
    apache = under_test.apache()
    assert apache is not None
    java = shlex.join([apache.command[0], *under_test.FAST_START_JAVA_OPTIONS, "-Xmx256m", *apache.command[-3:]])
    with booted(tmp_path, "zk") as machines:
        machine, acknowledged = machines["zk"], set()

        def run(script: str) -> str:
            return machine.run(script, "root")

        def once_it_works(script: str) -> str:
            said = []
            wait_until(lambda: said.append(machine.attempt(script, "root")) or said[-1][0] == 0, lambda: said[-1])
            return said[-1][1]

        def write(servers: str) -> None:
            acknowledged.update(
                re.findall(r"order-\d+", once_it_works(f"zkstore shell --server {servers} create -s /order-"))
            )

        def old_servers(question: str) -> set[str]:
            return set(run(f"systemctl {question} zookeeper1 zookeeper2 zookeeper3 || true").split())

        run(f"python3 -m venv --without-pip .venv{LINK_INSTEAD_OF_PIP}\nAPACHE={shlex.quote(java)}{SET_UP}")
        write(OLD)
        way_back = re.findall(r"way back: +(.*)", plan := once_it_works(TAKEOVER.format("plan")))
        run("for n in 1 2 3; do systemctl show -p MainPID --value zookeeper$n > $n.pid; done")
        code, said = machine.attempt(f"zkstore takeover start {NEW} --run 'sh -c' --pid-file '{{id}}.pid'", "root")
        assert code == 1 and "systemd would start that process again" in said
        write(OLD)
        clean_up = re.findall(r"disable the old server on \S+ (.*)", run(TAKEOVER.format("start")))
        assert len(clean_up) == len(way_back) == 3 and sorted(clean_up) == sorted(
            re.findall(r"disable it: +(.*)", plan)
        )
        write(NEW)

        run("\n".join(clean_up))
        run("systemctl start zookeeper1 zookeeper2 zookeeper3")  # An upgrade of the package would do this.
        assert old_servers("is-enabled") == {"disabled"} and old_servers("is-active") <= {"inactive", "failed"}
        write(NEW)

        once_it_works(f"zkstore takeover status {NEW}")
        run(GIVE_THE_DATA + "\n".join(way_back))
        assert old_servers("is-enabled") == {"enabled"} and old_servers("show -p Restart --value") == {"always"}
        write(OLD)
        assert len(acknowledged) == 5
        for server in OLD.split(","):
            listed = once_it_works(f"printf 'sync /\\nls /\\n' | zkstore shell --server {server}")
            assert acknowledged <= set(re.findall(r"order-\d+", listed))

        code, said = machine.attempt("timeout 60 zkstore serve new1.cfg 2>&1", "root")
        assert code == 2 and "runs on an export" in said
