"""The image's commands, run outside a container."""

import os
import re
import subprocess
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

import tools.image
from tests.authority import Authority
from tests.waiting import wait_until
from tools.harness.fake_apache import formats
from tools.image import zk_server as program
from zkstore.cli.main import main as zkstore
from zkstore.control import local_servers
from zkstore.server.access.owner_token import IN_IMAGE
from zkstore.server.addresses_file import ServerAddresses
from zkstore.server.config import image_variables
from zkstore.server.config.config import Config
from zkstore.server.config.image_variables import DEFAULT_HTTP_HOST
from zkstore.server.config.loading import load
from zkstore.storage.store import Store
from zkstore.testing.ports import free_ports
from zkstore.testing.servers import Ensemble, Server

FILES = Path(tools.image.__file__).parent
Commands = list[list[str]]

_TELL = 'echo "${0##*/}" "$@"'
"""The script that stands in for a real program."""


@pytest.fixture
def started(monkeypatch: pytest.MonkeyPatch) -> Commands:
    """Record the script's `serve` commands instead of running them. All other commands run normally."""
    commands: Commands = []

    def run(command: list[str]) -> int:
        if command[0] != "serve":
            return zkstore(command)
        commands.append(command)
        return 0

    monkeypatch.setattr(program, "zkstore", run)
    return commands


@pytest.fixture
def old_volumes(tmp_path: Path) -> dict[str, str]:
    """Create the official image's snapshot and log volumes, and return the variables that name them."""
    body = formats.body(1, formats.CREATE, formats.create("/a", b"x", formats.OPEN, 1))
    formats.place(tmp_path / "data", {"snapshot.0": formats.snapshot()})
    formats.place(tmp_path / "datalog", {"log.1": formats.log([body])})
    (tmp_path / "data" / "myid").write_text("3\n")
    return {
        "ZOO_DATA_DIR": str(tmp_path / "data"),
        "ZOO_DATA_LOG_DIR": str(tmp_path / "datalog"),
        "ZOO_SERVERS": "server.2=zk2:2888:3888;2181 server.3=zk3:2888:3888;2181",
    }


def content(root: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in root.rglob("*") if path.is_file()}


def test_an_old_volume_is_untouched_unless_an_import_is_requested(
    started: Commands, old_volumes: dict[str, str], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    before = content(tmp_path)
    assert program.main(["start-foreground"], old_volumes) == 1
    assert "Start the container with ZKSTORE_IMPORT=true" in capsys.readouterr().err
    assert (started, content(tmp_path)) == ([], before)


def test_a_volume_without_data_is_not_imported(started: Commands, tmp_path: Path) -> None:
    (tmp_path / "version-2").mkdir()
    for reply in ("", "true"):
        assert program.main(["start-foreground"], {"ZOO_DATA_DIR": str(tmp_path), "ZKSTORE_IMPORT": reply}) == 0
    assert started == [["serve"], ["serve"]]


def test_an_old_volume_is_imported_once_and_its_files_stay(
    started: Commands, old_volumes: dict[str, str], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    before = content(tmp_path)
    environ = {**old_volumes, "ZKSTORE_IMPORT": "true"}
    assert program.main(["start-foreground"], environ) == 0
    assert "log.1, 1 txn replayed" in capsys.readouterr().out
    later = dict(old_volumes)
    assert program.main(["start-foreground"], later) == 0
    assert capsys.readouterr().out == ""
    assert started == [["serve"], ["serve"]]
    assert environ == later
    assert content(tmp_path).items() >= before.items()
    home = Path(later["ZKSTORE_DATA_DIR"])
    assert later["ZKSTORE_MY_ID"] == "3"
    store = Store.open(home, log_directory=Path(later["ZKSTORE_DATA_LOG_DIR"]))
    assert b"/a" in store.recover().tree.records
    store.close()


@pytest.mark.usefixtures("started")
def test_an_imported_member_starts_after_a_reset(old_volumes: dict[str, str], tmp_path: Path) -> None:
    assert program.main(["start-foreground"], {**old_volumes, "ZKSTORE_IMPORT": "true"}) == 0
    assert zkstore(["reset", str(tmp_path / "data/zkstore")]) == 0
    assert program.main(["start-foreground"], old_volumes) == 0
    assert old_volumes["ZKSTORE_DATA_DIR"] == str(tmp_path / "data/zkstore")


@pytest.mark.usefixtures("started")
def test_an_import_that_was_reset_does_not_hide_the_data_above_it(tmp_path: Path) -> None:
    (tmp_path / "zkstore").mkdir()
    for name in ("format", "zkstore/lock"):
        (tmp_path / name).touch()
    environ = {"ZOO_DATA_DIR": str(tmp_path)}
    assert program.main(["start-foreground"], environ) == 0
    assert "ZKSTORE_DATA_DIR" not in environ


def test_an_import_is_not_served_after_zookeeper_has_written_again(
    started: Commands, old_volumes: dict[str, str], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    environ = {**old_volumes, "ZKSTORE_IMPORT": "true"}
    assert program.main(["start-foreground"], {**environ}) == 0
    body = formats.body(2, formats.CREATE, formats.create("/b", b"x", formats.OPEN, 2))
    formats.place(tmp_path / "datalog", {"log.2": formats.log([body])})
    assert program.main(["start-foreground"], {**environ}) == 2
    assert "ZooKeeper has writes that the import" in capsys.readouterr().err
    (tmp_path / "data/zkstore").rename(tmp_path / "data/first")
    assert program.main(["start-foreground"], {**environ}) == 0
    assert "2 txns replayed" in capsys.readouterr().out
    assert started == [["serve"], ["serve"]]


def test_status_prints_what_zookeepers_script_prints(zk_server: Server, capsys: pytest.CaptureFixture[str]) -> None:
    host, _, port = zk_server.address.rpartition(":")
    environ = {"ZKSTORE_CLIENT_PORT": port, "ZKSTORE_CLIENT_HOST": host}
    assert program.main(["status"], environ) == 0
    assert capsys.readouterr().out.splitlines() == [
        f"Client port found: {port}. Client address: {host}. Client SSL: false.",
        "Mode: standalone",
    ]
    zk_server.stop()
    assert program.main(["status"], environ) == 1
    assert "Error contacting service" in capsys.readouterr().out


def test_a_probe_does_not_need_the_servers_id(
    zk_server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "zoo.cfg").write_text(f"dataDir={tmp_path}\nserver.1=zk1:2888:3888\nserver.2=zk2:2888:3888\n")
    addresses = ServerAddresses(("127.0.0.1", zk_server.port))
    running = [local_servers.RunningServer(tmp_path, frozenset(), "", "", addresses)]
    monkeypatch.setattr(local_servers, "running", lambda: running)
    assert program.main(["status"], {"ZOO_CONF_DIR": str(tmp_path)}) == 0
    running.clear()
    assert program.main(["status"], {"ZOO_CONF_DIR": str(tmp_path)}) == 2


def test_a_member_without_a_quorum_is_alive_until_it_stops(tmp_path: Path) -> None:
    http_port, closed_port = free_ports(2)
    with closing(Ensemble(3, tmp_path, admin_port=http_port)) as ensemble:
        ensemble[1].start(is_waiting=False)
        environ = {"ZKSTORE_CLIENT_PORT": str(ensemble[1].port), "ZKSTORE_CLIENT_HOST": "127.0.0.1", "ZOO_MY_ID": "1"}
        environ["ZOO_SERVERS"] = " ".join(f"server.{number}=127.0.0.{number}:2888:3888" for number in (1, 2, 3))
        environ["ZKSTORE_ADMIN_PORT"] = str(http_port)
        assert (program.main(["alive"], {**environ}), program.main(["status"], {**environ})) == (0, 1)
        wait_until(lambda: program.main(["alive"], {**environ, "ZKSTORE_CLIENT_PORT": str(closed_port)}) == 0)
        ensemble[1].stop()
        assert program.main(["alive"], environ) == 1


def test_status_of_a_tls_only_server_needs_no_client_settings(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    authority = Authority(tmp_path)
    files = {"tls_certificate_file": authority.server("elsewhere", "zk1.example"), "tls_ca_file": authority.ca_file}
    with Server(port_unification=True, **files) as server:
        environ = {f"ZKSTORE_{name.upper()}": str(path) for name, path in files.items()}
        host, _, environ["ZKSTORE_SECURE_CLIENT_PORT"] = server.address.rpartition(":")
        assert program.main(["status"], {**environ, "ZKSTORE_SECURE_CLIENT_HOST": host}) == 0
    assert "Client SSL: true.\nMode: standalone\n" in capsys.readouterr().out


def test_a_named_configuration_is_used_and_http_is_open_by_default(started: Commands, tmp_path: Path) -> None:
    (tmp_path / "mine.cfg").write_text(f"dataDir={tmp_path}\n")
    environ = {"SERVER_JVMFLAGS": "-Xmx1g"}
    assert program.main(["--config", str(tmp_path), "start-foreground", "mine.cfg"], environ) == 0
    assert started == [["serve", str(tmp_path / "mine.cfg")]]
    assert load(None, {}, environ)[0].admin_host == "0.0.0.0"


def test_the_variables_for_scripts_match_the_servers_defaults(started: Commands, tmp_path: Path) -> None:
    environ = dict(re.findall(r"(ZOO\w+)=(\S+)", (FILES / "Containerfile").read_text()))
    environ |= {"ZOO_CONF_DIR": str(tmp_path), "ZOO_DATA_DIR": str(tmp_path)}
    told, _ = load(None, {}, environ)
    hosts = dict.fromkeys(("client_host", "secure_client_host", "metrics_host"), "0.0.0.0")
    assert replace(told, data_log_dir=None) == Config(data_dir=tmp_path, **hosts)
    assert program.main(["start-foreground"], environ) == 0
    assert environ.keys() == {"ZOO_CONF_DIR", "ZOOCFGDIR", "ZOO_DATA_DIR", "ZOO_LOG_DIR", DEFAULT_HTTP_HOST, IN_IMAGE}


@pytest.mark.parametrize("words", [[], ["stop"], ["start-foreground", "a", "b"], ["--config"]])
def test_commands_that_make_no_sense_in_a_container_are_refused_with_a_message(
    words: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert program.main(words, {}) == 2
    assert "usage: zkServer.sh" in capsys.readouterr().err


@pytest.mark.usefixtures("started")
@pytest.mark.parametrize(
    ("mounted", "used", "chosen"),
    [
        ("bitnami", [], "bitnami/zookeeper/data"),
        ("bitnami", ["data"], "data"),
        ("bitnami/kafka", [], "data"),
        ("var/lib/zookeeper/log", ["data/zkstore"], "data"),
        ("bitnami/zookeeper", ["data", "bitnami/zookeeper/data"], "bitnami/zookeeper/data"),
    ],
)
def test_an_empty_volume_is_used_unless_another_has_data(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, mounted: str, used: list[str], chosen: str
) -> None:
    volumes = {tmp_path / path.relative_to("/"): below for path, below in program._OTHER_IMAGES_VOLUMES.items()}
    monkeypatch.setattr(program, "_OTHER_IMAGES_VOLUMES", volumes)
    monkeypatch.setattr(program, "_DATA", str(tmp_path / "data"))
    monkeypatch.setattr(Path, "is_mount", lambda path: path == tmp_path / mounted)
    (tmp_path / mounted).mkdir(parents=True)
    for place in used:
        (tmp_path / place).mkdir(parents=True)
        (tmp_path / place / "format").touch()
    environ = {"ZOO_DATA_DIR": str(tmp_path / "data")}
    assert program.main(["start-foreground"], environ) == 0
    assert environ["ZOO_DATA_DIR"] == str(tmp_path / chosen)


def test_data_is_kept_on_a_volume_mounted_at_another_images_path(
    started: Commands, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(program, "_OTHER_IMAGES_VOLUMES", {tmp_path / "missing": "data", tmp_path: "data"})
    monkeypatch.setattr(program, "_DATA", str(tmp_path / "default"))
    environ = {"ZOO_DATA_DIR": str(tmp_path / "default")}
    assert program.main(["start-foreground"], environ) == 0
    assert environ["ZOO_DATA_DIR"] == str(tmp_path / "data")
    named = {"ZOO_DATA_DIR": str(tmp_path / "named")}
    assert program.main(["start-foreground"], named) == 0
    assert named["ZOO_DATA_DIR"] == str(tmp_path / "named")
    assert started == [["serve"], ["serve"]]


@pytest.mark.parametrize(
    ("user", "first", "last"),
    [
        (
            "0",
            "chown -h 1000:1000 {0} {0}/version-2/private",
            "setpriv --reuid 1000 --regid 1000 --clear-groups zkServer.sh start-foreground",
        ),
        ("12345", "zkServer.sh start-foreground", "zkServer.sh start-foreground"),
    ],
)
def test_the_entrypoint_gives_the_volumes_to_the_server_which_never_runs_as_root(
    user: str, first: str, last: str, tmp_path: Path
) -> None:
    for name, line in {"id": f"echo {user}", **dict.fromkeys(("chown", "setpriv", "zkServer.sh"), _TELL)}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{line}\n")
        (tmp_path / name).chmod(0o755)
    volume = formats.place(tmp_path / "data", {"log.1": b"", "private": b""})
    for name, mode in {".": 0o755, "log.1": 0o644, "private": 0o600}.items():
        (volume / "version-2" / name).chmod(mode)
    done = subprocess.run(
        [FILES / "docker-entrypoint.sh", "zkServer.sh", "start-foreground"],
        env={"PATH": f"{tmp_path}:/usr/bin:/bin", "ZOO_DATA_DIR": str(volume)},
        capture_output=True,
        text=True,
        check=True,
    )
    lines = done.stdout.splitlines()
    assert (lines[0], lines[-1]) == (first.format(volume), last)


def test_the_entrypoint_runs_its_arguments_and_the_shell_gets_all_of_them(tmp_path: Path) -> None:
    fake = tmp_path / "zkstore"
    fake.write_text('#!/bin/sh\nprintf "<%s>" "$@"\n')
    fake.chmod(0o755)
    done = subprocess.run(
        [FILES / "docker-entrypoint.sh", FILES / "zkCli.sh", "create", "/test", "count=0 or 1"],
        env={"PATH": f"{tmp_path}:{os.environ['PATH']}"},
        capture_output=True,
        text=True,
        check=True,
    )
    assert done.stdout == "<shell><create></test><count=0 or 1>"


def test_the_shell_gets_client_flags_from_files_beside_the_configuration(tmp_path: Path) -> None:
    fake = tmp_path / "zkstore"
    fake.write_text('#!/bin/sh\necho "$CLIENT_JVMFLAGS" "$@"\n')
    fake.chmod(0o755)
    (tmp_path / "java.env").write_text('CLIENT_JVMFLAGS+="-Dzookeeper.client.secure=true $ZOOCFGDIR"\n')
    done = subprocess.run(
        [FILES / "zkCli.sh", "ls", "/"],
        env={"PATH": f"{tmp_path}:{os.environ['PATH']}", "ZOO_CONF_DIR": str(tmp_path)},
        capture_output=True,
        text=True,
        check=True,
    )
    assert done.stdout == f"-Dzookeeper.client.secure=true {tmp_path} shell ls /\n"


@pytest.mark.parametrize(("who", "group"), [("zookeeper", "1000"), ("zookeeper:adm", "adm"), ("0:0", "0")])
def test_gosu_changes_the_user(tmp_path: Path, who: str, group: str) -> None:
    for name, line in {"id": "echo 1000", "setpriv": _TELL}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{line}\n")
        (tmp_path / name).chmod(0o755)
    done = subprocess.run(
        [FILES / "gosu.sh", who, "zkServer.sh", "start-foreground"],
        env={"PATH": str(tmp_path)},
        capture_output=True,
        text=True,
        check=True,
    )
    user = who.partition(":")[0]
    assert done.stdout == f"setpriv --reuid {user} --regid {group} --init-groups zkServer.sh start-foreground\n"


@pytest.mark.parametrize(
    ("main", "expected"),
    [
        ("server.quorum.QuorumPeerMain", "server -Xmx1g -Dzookeeper.snapCount=7 start-foreground /conf/zoo.cfg"),
        ("ZooKeeperMain", "shell -Xmx1g -Dzookeeper.snapCount=7 /conf/zoo.cfg"),
        ("server.PurgeTxnLog", ""),
    ],
)
def test_starting_zookeeper_with_java_starts_zkstore(tmp_path: Path, main: str, expected: str) -> None:
    for name, line in {"zkServer.sh": 'server $JVMFLAGS "$@"', "zkCli.sh": 'shell $CLIENT_JVMFLAGS "$@"'}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\necho {line}\n")
        (tmp_path / name).chmod(0o755)
    words = ("-cp", "/lib/*:/conf", "-Dzookeeper.snapCount=7", f"org.apache.zookeeper.{main}", "/conf/zoo.cfg")
    environ = {"PATH": str(tmp_path), "JVMFLAGS": "-Xmx1g"}
    done = subprocess.run([FILES / "java.sh", *words], env=environ, capture_output=True, text=True, check=False)
    assert done.stdout.strip() == expected
    assert (done.returncode == 0) is bool(expected)


@pytest.mark.parametrize(
    ("name", "http", "answer", "code"),
    [
        ("run.sh", 1, "", 0),
        ("healthcheck.sh", 0, "", 0),
        ("healthcheck.sh", 1, "Mode: leader", 0),
        ("healthcheck.sh", 1, "", 1),
    ],
)
def test_charts_for_bitnamis_image_start_the_server_and_learn_whether_it_is_alive(
    tmp_path: Path, name: str, http: int, answer: str, code: int
) -> None:
    lines = {
        "docker-entrypoint.sh": 'echo "$@"',
        "wget": f"exit {http}",
        "timeout": 'shift; exec "$@"',
        "nc": f"printf '{answer}'",
    }
    for program_name, line in lines.items():
        (tmp_path / program_name).write_text(f"#!/bin/sh\n{line}\n")
        (tmp_path / program_name).chmod(0o755)
    (tmp_path / name).symlink_to(FILES / "bitnami.sh")
    environ = {"PATH": f"{tmp_path}:/usr/bin:/bin"}
    done = subprocess.run([tmp_path / name], env=environ, capture_output=True, text=True, check=False)
    assert done.returncode == code
    assert done.stdout == ("zkServer.sh start-foreground\n" if name == "run.sh" else "")


def test_a_configuration_mounted_at_bitnamis_path_is_used(
    started: Commands, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(image_variables, "IMAGE_CONF", tmp_path / "conf")
    monkeypatch.setattr(image_variables, "BITNAMI_CONF", tmp_path)
    (tmp_path / "zoo.cfg").write_text(f"dataDir={tmp_path}\nclientPort=2191\n")
    environ = {"ZOO_CONF_DIR": str(tmp_path / "conf")}
    assert program.main(["start-foreground"], environ) == 0
    assert (started, load(None, {}, environ)[0].client_port) == ([["serve"]], 2191)


@pytest.mark.parametrize(
    ("line", "called", "code"),
    [
        ("run", "docker-entrypoint.sh zkServer.sh start-foreground", 0),
        ("zookeeper-server-start my.cfg", "docker-entrypoint.sh zkServer.sh start-foreground {}/my.cfg", 0),
        ("zookeeper-server-start -daemon my.cfg", "", 2),
        ("zookeeper-shell zk:2181/kafka ls /", "zkCli.sh -server zk:2181/kafka ls /", 0),
        ("zookeeper-shell.sh zk -zk-tls-config-file f ls /", "zkCli.sh -server zk -client-configuration f ls /", 0),
        ("zookeeper-shell", "", 2),
        ("cub zk-ready zk:2181 5", "", 0),
        ("cub kafka-ready 1 5", "", 2),
        ("dub wait zk 2181 0.1", "", 1),
    ],
)
def test_confluents_names_call_the_images_own_commands(tmp_path: Path, line: str, called: str, code: int) -> None:
    for name, text in {"docker-entrypoint.sh": _TELL, "zkCli.sh": _TELL, "nc": "exit 1"}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)
    (tmp_path / line.split()[0]).symlink_to(FILES / "confluent.sh")
    environ = {"PATH": f"{tmp_path}:/usr/bin:/bin"}
    done = subprocess.run(line.split(), cwd=tmp_path, env=environ, capture_output=True, text=True, check=False)
    assert (done.stdout.strip(), done.returncode) == (called.format(tmp_path), code)


@pytest.mark.parametrize(
    ("line", "is_the_servers_user"),
    [
        ("curl -s -m 2 http://localhost:8080/commands/stat", True),
        ("curl -fso /dev/null 127.0.0.1:8080/commands/leader", True),
        ("wget -q -O - localhost:8080/commands/stats", True),
        ("curl -so /backup/snapshot localhost:8080/commands/snapshot", False),
        ("curl --data-binary @snapshot localhost:8080/commands/restore", False),
        ("curl http://zk2:8080/commands/stat", False),
        ("wget localhost:8080/commands/stats", False),
    ],
)
def test_root_queries_the_server_as_the_servers_user_unless_files_are_involved(
    tmp_path: Path, line: str, *, is_the_servers_user: bool
) -> None:
    for name, text in {"id": "echo 0", "pgrep": "true", "setpriv": _TELL}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)
    script = tmp_path / line.split()[0]
    script.write_text((FILES / "local.sh").read_text().replace('exec "$program"', "echo root"))
    script.chmod(0o755)
    environ = {"PATH": f"{tmp_path}:/usr/bin:/bin"}
    done = subprocess.run(line.split(), env=environ, capture_output=True, text=True, check=True)
    assert done.stdout.split()[0] == ("setpriv" if is_the_servers_user else "root")
    assert done.stdout.endswith(f" {line.partition(' ')[2]}\n")
