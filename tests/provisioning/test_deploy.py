"""deploy.sh numbers edits as `zkstore init` does, and changes no host from an older folder. Hosts are directories."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.waiting import DEADLINE_S
from zkstore.cli import status
from zkstore.cli.init import main
from zkstore.consensus import membership
from zkstore.control.status.member_status import MemberStatus
from zkstore.control.status.survey import Survey
from zkstore.provisioning.inventory import PROGRAM
from zkstore.server.health.facts import Facts, Voting
from zkstore.server.health.judgement import judge

RUNS = "invocation:zkstore.service"
STAND_INS = {
    "ssh": """shift $(($# - 2)); cd "$HOSTS/$1" || exit 255
        exec sh -c "$(printf %s "$2" | sed 's,/etc/,,g; s,/run/systemd/units/,,')" """,
    "scp": 'shift $(($# - 2)); cp -r "$1" "$HOSTS/${2%:*}/${2#*:}"',
    "sudo": """[ "$3" != --check ] || { echo "checked ${PWD##*/}"; exec test ! -e unfit; }
        touch zkstore; tail -n 1 "${2%/*}/key-changes" > zkstore-change; shift 2; echo "installed ${PWD##*/} $*"
        [ ! -s next-exit-code ] || exit $(head -n 1 next-exit-code; sed -i 1d next-exit-code)""",
}


@pytest.fixture(autouse=True)
def ensemble(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for name, script in STAND_INS.items():
        Path(name).write_text(f"#!/bin/sh\n{script}\n")
        Path(name).chmod(0o755)
    for number in "12345":
        Path(f"zk{number}").mkdir()
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setenv("HOSTS", str(tmp_path))
    change(f"--program {PROGRAM} zk1 zk2 zk3")


def change(what: str, folder: str = "ensemble") -> None:
    """Run `zkstore init` with these options, or else write this file of a server's."""
    if what.startswith("--"):
        assert main([*what.split(), "--dir", folder]) == 0
    else:
        Path(folder, what).write_text("mine\n")


def deploy(folder: str = "ensemble", *options: str, says: str = "") -> tuple[int, str]:
    """Return the exit code, and the hosts that were visited."""
    command = ["sh", f"{folder}/deploy.sh", *options]
    done = subprocess.run(command, input="", capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    assert says in done.stdout + done.stderr, done
    return done.returncode, " ".join(re.findall(r"installed (\w+)", done.stdout))


@pytest.mark.parametrize(
    ("newer", "older"),
    [("--renew", "--revoke super"), ("--client shop", "server-zk1/users"), ("server-zk3/users", "--add zk4")],
)
def test_a_copy_that_lacks_a_change_reaches_no_host(newer: str, older: str) -> None:
    shutil.copytree("ensemble", "older")
    change(newer)
    assert deploy("ensemble", "zk3") == (0, "zk3")
    change(older, "older")
    assert deploy("older", "--force", says="zk3 has change 2 (") == (1, "")
    assert deploy("older", "--accept-older")[0] == 0


def test_a_copy_from_just_before_a_rollout_is_not_older() -> None:
    for name in ("users", "Z ü\\n", "zoo.cfg~", ".hidden"):
        change(f"server-zk2/{name}")
    shutil.copytree("ensemble", "copy")
    assert deploy(says="Your edits are change 2.")[0] == 0
    change("--renew", "copy")
    assert deploy("copy") == deploy("copy") == (0, "zk1 zk2 zk3")
    assert len(Path("copy/server-zk1/key-changes").read_text().splitlines()) == 3


def test_new_hosts_and_those_that_have_missed_a_change_go_first() -> None:
    deploy()
    Path("zk2").rename("down")
    change("--renew")
    assert deploy(says="skipped: zk2.") == (1, "zk1 zk3")
    Path("down").rename("zk2")
    change("--add zk4")
    change("--revoke zk3")
    assert deploy() == (0, "zk4 zk2 zk3 zk1")


def test_wiped_hosts_with_new_keys_become_no_majority_while_the_one_with_the_data_is_down() -> None:
    deploy()
    change("--revoke zk1 zk2")
    for host in ("zk1", "zk2"):
        shutil.rmtree(host)
        Path(host).mkdir()
    Path("zk3").rename("down")
    assert deploy(says="skipped: zk3 zk2.") == (1, "zk1")


def test_the_keys_that_a_lost_connection_leaves_on_a_host_are_deleted_as_advised() -> None:
    deploy()
    change("--renew")
    Path("scp").write_text(f"#!/bin/sh\n{STAND_INS['scp']}; cd $HOSTS; mv zk1 down; exit 1\n")
    assert deploy("ensemble", "zk1", says="Delete ~/.zkstore-deploy on zk1\n") == (1, "")
    Path("down").rename("zk1")
    Path("scp").write_text(f"#!/bin/sh\n{STAND_INS['scp']}\n")
    assert deploy("ensemble", "zk2")[1] == "zk2" and list(Path("zk1").rglob("*.pem"))
    shutil.rmtree("zk1/.zkstore-deploy")
    assert not list(Path("zk1").rglob("*.pem")) and deploy()[0] == 0


def test_a_postponed_restart_holds_up_only_the_second_round() -> None:
    deploy()
    change("--rotate secret")
    for host, code in ("zk1", "3"), ("zk2", "5"), ("zk3", "5"):
        Path(host, "next-exit-code").write_text(code)
    assert deploy(says="not restarted: zk2 zk3, because") == (1, "zk1 zk2 zk3")
    assert Path("ensemble/server-zk1/.former-secrets").exists()


def test_hosts_wait_only_briefly_if_no_server_can_be_spared() -> None:
    deploy(says="zk1 --first\n")
    Path("zk3").rename("down")
    assert deploy(says="zk1 --first --short-wait\n") == (1, "zk1 zk2")


@pytest.mark.parametrize("code", ["4", "5"], ids=["for a new authority", "for the quorum"])
def test_a_postponed_host_is_visited_again_once_the_others_have_their_folders(code: str) -> None:
    Path("zk1/next-exit-code").write_text(code)
    assert deploy() == (0, "zk1 zk2 zk3 zk1 zk2 zk3")


def test_no_key_is_dropped_and_the_exit_code_is_1_until_the_members_are_committed() -> None:
    deploy()
    change("--remove zk2 zk3")
    assert "zkstore.removedServers=2,3\n" in Path("ensemble/server-zk1/zoo.cfg").read_text()
    for first in "3", "6":
        Path("zk1/next-exit-code").write_text(f"{first}\n6")
        assert deploy(says="No server was revoked: stop none") == (1, "zk1 zk1")
        assert Path("ensemble/server-zk1/.former-crl.pem").exists()
    Path("zk1/next-exit-code").write_text("3")
    assert deploy(says="zk1 --members\ninstalled zk1 --second --committed\n")[0] == 0


def test_a_server_without_a_leader_does_not_go_on_while_a_removed_one_runs() -> None:
    deploy()
    change("--remove zk2 zk3")
    Path("zk3", RUNS).symlink_to("its id")
    Path("zk1/next-exit-code").write_text("7")
    assert deploy("ensemble", "--force", says="the writes that only zk3 may have") == (1, "zk1")
    Path("zk3", RUNS).unlink()
    Path("zk1/next-exit-code").write_text("7")
    assert deploy(says="zk1 --first --removed-stopped") == (0, "zk1 zk1")


def test_a_folder_that_keeps_no_old_server_changes_no_host_while_one_runs() -> None:
    deploy()
    change("--add zk4")
    change("--remove zk1 zk2 zk3")
    Path("zk2", RUNS).symlink_to("its id")
    assert deploy(says="the data is on zk2, which this folder drops") == (1, "")


@pytest.mark.parametrize(
    ("before", "also", "is_stopped"), [("--renew", "--remove zk2", False), ("--remove zk2", "--add zk5", True)]
)
def test_a_replaced_server_stops_without_a_spare_one_only_if_two_servers_run(
    before: str, also: str, is_stopped: bool
) -> None:
    change(before)
    deploy()
    Path("zk3/zkstore").unlink()
    shutil.copytree("ensemble/server-zk3", "zk3/zkstore")
    Path("zk3", RUNS).symlink_to("its id")
    stand_ins = {"zkstore": '[ "$1" = lead ]', "systemctl": "touch stopped"}
    for name, script in (stand_ins | {"sudo": f'[ "$2" != -c ] || exec "$@"\n{STAND_INS["sudo"]}'}).items():
        Path(name).write_text(f"#!/bin/sh\n{script}\n")
        Path(name).chmod(0o755)
    change(also)
    change("--replace zk3 zk4")
    assert (deploy()[0] == 0) == Path("zk3/stopped").exists() == is_stopped


def test_a_replaced_server_stops_also_if_its_successor_has_had_a_server_before() -> None:
    deploy()
    Path("zk1", RUNS).symlink_to("its id")
    for name in "zkstore", "zkstore-change":
        shutil.copy(f"zk1/{name}", "zk4")
    change("--replace zk1 zk4")
    Path("sudo").write_text(f'#!/bin/sh\n[ "$2" != -c ] || exec rm {RUNS}\n{STAND_INS["sudo"]}\n')
    assert deploy(says="zk1: stopped, because zk4 replaces it\ninstalled zk4") == (0, "zk4 zk2 zk3")
    Path("zk1", RUNS).symlink_to("its id")  # It is back, but cannot keep zk4 from being repaired.
    assert deploy()[0] == 0 and Path("zk1", RUNS).is_symlink()


def test_an_installer_recognises_its_lines_in_the_spelling_of_the_ensemble() -> None:
    script = Path("ensemble/server-zk1/install.sh").read_text()
    functions = script[script.index("server_lines()") : script.index("ask_for_members()")]

    def spelled(text: str) -> str:
        command = ["sh", "-c", f"cd ensemble/server-zk1; id=1\n{functions}as_members"]
        return subprocess.run(command, input=text, capture_output=True, text=True, check=True).stdout

    hosts = ["ZK1", "10.0.0.1", "[fd00::1:5]", "[fd00:1::5]", "[::1]", "[fd00::]", "[FD00:0db8:1:2:3:4::06]"]
    specs = [f"{host}:2888:3888" for host in hosts]
    specs += [f"{specs[0]}:observer;2181", f"{specs[2]}|{specs[1]}", f"{specs[0]}|{specs[1]}:observer"]
    lines = [f"server.1=first:2888:3888\nserver.2={spec}\n" for spec in specs]
    own = [*map(spelled, lines)]
    assert own == [spelled(membership.parse(each).format()) for each in lines]
    assert len({*own}) == len(own)


def run_installer_functions(script: str) -> str:
    """Run a script after the functions of install.sh, with the members of the folder."""
    installer = Path("ensemble/server-zk1/install.sh").read_text()
    functions = installer[installer.index("server_lines()") : installer.index("secrets_in()")]
    start = "say() { echo $1; }; is_serving() { true; }; conf=ensemble/server-zk1 wanted=$(server_lines $conf/zoo.cfg)"
    ran = subprocess.run(["sh", "-ec", f"{functions}{start}\n{script}"], capture_output=True, text=True, check=True)
    return ran.stdout


@pytest.mark.parametrize("lost", [3, 4, 13])
def test_an_installer_explains_why_an_empty_server_cannot_vote_if_its_lines_omit_a_lost_one(lost: int) -> None:
    members = membership.parse_lines([f"server.{n}=zk{n}:1:2" for n in (1, 2, lost)], "test")
    shared = {"member_ids": [*members.by_id], "votings": [Voting.of(members)]}
    facts = [Facts(n, "looking", is_enrolled=n != 1, unreachable={lost: ""}, **shared) for n in (1, 2)]
    Path("status").write_text(status.as_json(Survey([MemberStatus("zk1:2281")], [], judge(facts))))
    said = run_installer_functions("env() { cat status; return 3; }; patience=0 after_loss=explained; ! await_members")
    assert "this server has no leader" in said
    assert ("explained" in said) == (lost != 3)


def test_a_server_that_cannot_be_asked_is_not_taken_for_one_without_a_leader() -> None:
    change("--remove zk2 zk3")
    said = run_installer_functions("env() { echo unknown: it hangs; return 3; }; patience=0; ! await_members")
    assert said == "it is not known whether the members are committed: it hangs\n"


@pytest.mark.parametrize(("in_sync", "outcome"), [(0, "unknown"), (3, "unknown"), (4, "no"), (None, "no")])
def test_an_installer_trusts_no_leader_whose_quorum_has_just_died(in_sync: int | None, outcome: str) -> None:
    Path("status").write_text("" if in_sync is None else f' "members_in_sync": {in_sync},\n')
    stubs = "env() { cat status; }; sleep() { true; }; ask_for_members() { answer=unknown; }"
    assert run_installer_functions(f"{stubs}; answer=no; await_quorum_or_its_loss 6; echo $answer") == f"{outcome}\n"


@pytest.mark.parametrize(
    ("python", "drop_in", "is_refused"),
    [
        ("/home/ops/.local/share/uv/python3.15", "", True),
        ("/root/.pyenv/bin/python3.15", "LimitNOFILE=9999", True),
        ("/home/ops/.local/share/uv/python3.15", "ProtectHome=read-only", False),
        ("/opt/home/python3.15", "", False),
    ],
)
def test_an_installer_refuses_a_python_that_the_unit_hides(python: str, drop_in: str, *, is_refused: bool) -> None:
    installer = Path("ensemble/server-zk1/install.sh").read_text()
    function = installer[installer.index("check_python()") : installer.index("check_settings()")]
    if drop_in:
        Path("override.conf").write_text(f"[Service]\n{drop_in}\n")
    stubs = f'readlink() {{ echo {python}; }}; refuse() {{ echo "$*"; }}; drop_ins=$PWD; cd ensemble/server-zk1'
    said = run_installer_functions(f"{function}{stubs}; check_python")
    assert said.startswith(f"the service cannot see {python}") if is_refused else not said


@pytest.mark.parametrize("pythons", ["false", sys.executable], ids=["none", "unfit"])
def test_an_installer_names_the_upgrade_for_wheels_of_an_older_python(pythons: str) -> None:
    installer = Path("ensemble/server-zk1/install.sh").read_text()
    function = installer[installer.index("unpack_program()") : installer.index("stage_files()")]
    function = re.sub(r"for python in .*;", f"for python in {pythons};", function)
    Path("wheels").mkdir()
    Path("wheels/unpack.py").write_text("raise SystemExit(3)")
    said = run_installer_functions(f'{function}\nrefuse() {{ echo "$*"; exit; }}; new=.; unpack_program')
    assert "older Python, replace them with `zkstore init --upgrade`" in said


def test_a_replaced_server_keeps_running_if_the_new_host_fails_its_checks() -> None:
    deploy()
    Path("zk1", RUNS).symlink_to("its id")
    change("--replace zk1 zk4")
    Path("sudo").write_text(f'#!/bin/sh\n[ "$2" != -c ] || exec rm {RUNS}\n{STAND_INS["sudo"]}\n')
    Path("zk4/unfit").touch()
    assert deploy(says="stopped at zk4") == (1, "")
    assert Path("zk1", RUNS).is_symlink()
    Path("zk4/unfit").unlink()
    assert deploy(says="checked zk4\nzk1: stopped") == (0, "zk4 zk2 zk3")


def test_removed_servers_are_named_until_the_first_restart_after_their_removal_has_committed() -> None:
    def are_named_after(what: str) -> bool:
        change(what)
        return "zkstore.removedServers=" in Path("ensemble/server-zk1/zoo.cfg").read_text()

    assert are_named_after("--remove zk2 zk3")
    assert are_named_after("--rotate password")
    deploy()
    assert are_named_after("--renew")
    assert not are_named_after("--rotate password")


def test_the_former_password_is_kept_and_named_until_all_servers_have_the_new_one() -> None:
    logins, former = "", Path("ensemble/private/former-super.auth")
    for _ in range(2):
        logins += Path("ensemble/private/super.auth").read_text()  # Some servers may have restarted with it.
        change("--rotate password")
        Path("zk1/next-exit-code").write_text("5\n5")
        assert deploy(says=f"--auth-file {former.absolute()}")[0] == 1
        assert former.read_text() == logins
    assert deploy()[0] == 0 and not former.exists()


def test_a_new_host_gets_the_running_servers_keys_until_a_majority_has_the_new_ones() -> None:
    secret, revoked = (Path("ensemble/server-zk1", name).read_text() for name in ("secret", "quorum-crl.pem"))
    for what in ("--revoke zk1", *["--rotate secret"] * 5, "--replace zk3 zk4"):
        change(what)
    deploy("ensemble", "zk1")
    assert secret in Path("ensemble/server-zk4/.former-secrets").read_text()
    assert revoked == Path("ensemble/server-zk4/.former-crl.pem").read_text()
    deploy()
    assert not list(Path("ensemble").glob("*/.former-*"))
