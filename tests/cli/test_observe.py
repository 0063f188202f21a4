"""How `zkstore observe` translates its arguments into server flags."""

import re
import socket
from contextlib import closing, suppress
from pathlib import Path

import pytest
import trio

from tests.server.cluster.apache_voter import Voter, is_same, records, voter  # noqa: F401
from tests.waiting import wait_until
from tools.harness.fake_apache.ensemble import Ensemble
from zkstore.cli import observe
from zkstore.cli.main import main as zkstore
from zkstore.cli.serve import program as serve
from zkstore.client import connect
from zkstore.control import observing
from zkstore.offline.inspection.source import open_source
from zkstore.server.client_ports import describe_configured
from zkstore.server.config.config import Config
from zkstore.server.config.loading import load
from zkstore.testing import servers
from zkstore.testing.ports import free_ports
from zkstore.testing.servers.server import Server

LINES = """\
server.1=zk1:2888:3888;2181
server.2=[2001:db8::2]:2889:3889;2181
server.3=zk3:2888:3888:observer;2181
"""


@pytest.fixture
def server_flags(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The flags that the server was started with."""
    flags: list[str] = []

    def start(arguments: list[str], prepare: object, *, command: str, usage: str, stays_local: bool) -> int:
        assert stays_local
        flags.extend(arguments)
        return 0

    monkeypatch.setattr(serve, "main", start)
    return flags


def test_named_servers_are_passed_on_unchanged(server_flags: list[str]) -> None:
    assert observe.main(["zk1:2888,zk2:2888", "--new", "--client-port", "2182"]) == 0
    assert server_flags == ["--observe", "zk1:2888,zk2:2888", "--client-port", "2182"]


def test_servers_may_be_named_one_by_one(server_flags: list[str]) -> None:
    assert observe.main(["zk1:2888", "zk2:2888,", "zk3:2888", "--client-port", "2182"]) == 0
    assert server_flags == ["--observe", "zk1:2888,zk2:2888,,zk3:2888", "--client-port", "2182"]


def test_a_config_file_supplies_the_voters_and_the_shared_settings(tmp_path: Path, server_flags: list[str]) -> None:
    path = tmp_path / "zoo.cfg"
    path.write_text(f"dataDir=/var/lib/zookeeper\nclientPort=2181\ntickTime=3000\n{LINES}", encoding="utf-8")
    assert observe.main([str(path)]) == 0
    assert server_flags == ["--observe", "1=zk1:2888,2=[2001:db8:0:0:0:0:0:2]:2889", "--tick-ms", "3000"]


def test_the_buffer_size_comes_from_the_voters_java_options(tmp_path: Path, server_flags: list[str]) -> None:
    (tmp_path / "zoo.cfg").write_text(LINES, encoding="utf-8")
    (tmp_path / "java.env").write_text('SERVER_JVMFLAGS="-Xmx1g -Djute.maxbuffer=4000000"\n', encoding="utf-8")
    assert observe.main([str(tmp_path / "zoo.cfg")]) == 0
    assert server_flags[2:] == ["--frame-bytes-max", "4000000"]


def test_required_authentication_carries_over_to_the_observer(tmp_path: Path, server_flags: list[str]) -> None:
    said = {
        "maxSessionTimeout": "90000",
        "sessionRequireClientSASLAuth": "true",
        "enforce.auth.enabled": "true",
        "enforce.auth.schemes": "digest",
        "DigestAuthenticationProvider.digestAlg": "SHA-256",
        "DigestAuthenticationProvider.superDigest": "super:xQJmxLMiHGwaqBvst5y6rkB6HQs=",
        "skipACL": "yes",
    }
    lines = "".join(f"{key}={value}\n" for key, value in said.items())
    (tmp_path / "zoo.cfg").write_text(LINES + lines, encoding="utf-8")
    assert observe.main([str(tmp_path / "zoo.cfg")]) == 0
    flags = dict(zip(server_flags[::2], server_flags[1::2], strict=True))
    config, _ = load(None, {name.removeprefix("--").replace("-", "_"): value for name, value in flags.items()}, {})
    assert config.require_sasl and config.enforce_auth_schemes == {"digest"} and config.skip_acl
    assert config.digest_algorithm == "sha256" and config.super_digest and config.session_timeout_ms_max == 90_000


@pytest.mark.parametrize("line", ["secureClientPort=2281\n", "server.9=zk9:2888:3888;;2281\n"])
def test_a_tls_only_client_port_carries_over_to_the_observer(
    tmp_path: Path, server_flags: list[str], line: str
) -> None:
    lines = LINES.replace(";2181", "") + line + "ssl.keyStore.location=/etc/zk.pem\nssl.clientAuth=need\n"
    (tmp_path / "zoo.cfg").write_text(lines, encoding="utf-8")
    assert observe.main([str(tmp_path / "zoo.cfg")]) == 0
    flags = dict(zip(server_flags[::2], server_flags[1::2], strict=True))
    assert (flags["--secure-client-port"], flags["--tls-certificate-file"]) == ("2281", "/etc/zk.pem")
    assert "--client-port" not in flags


@pytest.mark.parametrize(
    ("lines", "where"),
    [
        (f"clientPortAddress=0.0.0.0\n{LINES}", "at localhost:2181"),
        (LINES.replace(";2181", ";127.0.0.2:2181"), "at localhost:2181"),
        (
            LINES.replace(";2181", "") + "secureClientPort=2281\nsecureClientPortAddress=0.0.0.0\n",
            "with TLS at localhost:2281",
        ),
    ],
)
def test_the_voters_file_does_not_open_the_observer(
    tmp_path: Path, server_flags: list[str], lines: str, where: str
) -> None:
    (tmp_path / "zoo.cfg").write_text(lines, encoding="utf-8")
    assert observe.main([str(tmp_path / "zoo.cfg")]) == 0
    flags = dict(zip(server_flags[::2], server_flags[1::2], strict=True))
    config, _ = load(None, {name.removeprefix("--").replace("-", "_"): value for name, value in flags.items()}, {})
    said = describe_configured(config)
    assert f"{where}: only this machine can connect" in said and "first give it the logins" in said


def test_all_addresses_of_a_voter_are_named(tmp_path: Path, server_flags: list[str]) -> None:
    lines = "server.1=zk1:2888:3888|zk1b:2889:3889;2181\nserver.2=zk2:2888:3888;2181\n"
    (tmp_path / "zoo.cfg").write_text(lines, encoding="utf-8")
    assert observe.main([str(tmp_path / "zoo.cfg")]) == 0
    assert server_flags == ["--observe", "1=zk1:2888|zk1b:2889,2=zk2:2888"]


def test_a_single_voter_is_observed_if_standalone_mode_is_disabled(
    tmp_path: Path, server_flags: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "zoo.cfg"
    path.write_text("server.1=zk1:2888:3888\n", encoding="utf-8")
    assert observe.main([str(path)]) == 2
    assert "server.1 is the only voter" in capsys.readouterr().err
    path.write_text("server.1=zk1:2888:3888\nstandaloneEnabled=false\n", encoding="utf-8")
    assert observe.main([str(path)]) == 0
    assert server_flags == ["--observe", "1=zk1:2888"]


@pytest.mark.parametrize("whom", ["/nowhere/zoo.cfg", "zoo.cfg.dynamic.100000000", "http://zk1:2888", "zk1:2888/app"])
def test_a_missing_file_gets_a_hint_with_both_ways_to_name_an_ensemble(
    whom: str, server_flags: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert observe.main([whom]) == 2
    complaint = capsys.readouterr().err
    assert "give a server's zoo.cfg, or name the voters, as in zk1:2888,zk2:2888" in complaint
    assert server_flags == []


@pytest.mark.parametrize(
    ("name", "line"), [("zoo.cfg", "dynamicConfigFile={}"), ("zoo.toml", 'dynamic_config_file = "{}"')]
)
def test_the_servers_may_stand_in_a_file_of_their_own(
    tmp_path: Path, server_flags: list[str], name: str, line: str
) -> None:
    members = tmp_path / "zoo.cfg.dynamic"
    members.write_text(LINES, encoding="utf-8")
    (tmp_path / name).write_text(line.format(members) + "\n", encoding="utf-8")
    assert observe.main([str(tmp_path / name)]) == 0
    assert server_flags == ["--observe", "1=zk1:2888,2=[2001:db8:0:0:0:0:0:2]:2889"]


@pytest.mark.parametrize(
    ("arguments", "complaint"),
    [
        (["zoo.cfg"], "A standalone server cannot be observed"),
        (["--new", "zk1"], "name the servers before --new"),
        (["--nwe", "zk1"], "there is no option --nwe"),
    ],
)
def test_invalid_arguments_start_no_server(
    tmp_path: Path,
    server_flags: list[str],
    arguments: list[str],
    complaint: str,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    (tmp_path / "zoo.cfg").write_text("tickTime=2000\n", encoding="utf-8")
    monkeypatch.chdir(tmp_path)
    assert observe.main(arguments) == 2
    assert complaint in capsys.readouterr().err
    assert server_flags == []


@pytest.mark.parametrize("arguments", [["--client-prot", "2182"], ["--client-port", "none"]])
def test_an_invalid_flag_is_reported_under_the_name_observe(
    arguments: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    with suppress(SystemExit):
        assert observe.main(["zk1:2888", *arguments]) == 2
    complaint = capsys.readouterr().err.splitlines()[-1]
    assert complaint.startswith("zkstore observe: ")
    assert "--client-port" in complaint


@pytest.fixture
def started(monkeypatch: pytest.MonkeyPatch) -> list[Config]:
    """The configurations with which a server was started."""
    configs: list[Config] = []

    def run(config: Config) -> int:
        configs.append(config)
        return 0

    monkeypatch.setattr(serve, "run", run)
    monkeypatch.setattr("zkstore.server.runtime.logs.configure", lambda *_, **__: None)
    return configs


async def write(server: Server) -> None:
    async with connect(server.address) as client:
        await client.create("/mine", b"")


def test_the_directory_of_another_server_is_refused_at_once(
    tmp_path: Path, started: list[Config], caplog: pytest.LogCaptureFixture
) -> None:
    arguments = ["zk1:2888", "--data-dir", str(tmp_path), "--admin-enabled", "false"]
    with Server(tmp_path) as server:
        trio.run(write, server)
        assert observe.main(arguments) == 1
        assert "in use by" in caplog.messages[-1] and "--data-dir" in caplog.messages[-1]
    assert observe.main(arguments) == 1
    assert "data of a zkstore server" in caplog.messages[-1] and "--data-dir" in caplog.messages[-1]
    assert not started
    assert observe.main([*arguments, "--new"]) == 0


@pytest.mark.heavy
def test_the_directory_of_a_member_is_refused_also_after_a_reconfig(tmp_path: Path, started: list[Config]) -> None:
    with servers.Ensemble(3, tmp_path, reconfig_enabled=True, skip_acl=True) as ensemble:
        leader = ensemble.leader()
        leaving = next(number for number, server in ensemble.servers.items() if server is not leader)
        assert zkstore(["shell", "--server", leader.address, "reconfig", "-remove", str(leaving)]) == 0
    assert observe.main(["zk1:2888", "--data-dir", str(leader.data_dir), "--admin-enabled", "false"]) == 1
    assert not started


def test_an_observers_own_directory_is_used_again(tmp_path: Path, started: list[Config], voter: Voter) -> None:  # noqa: F811
    with Server(tmp_path, observe=voter.address):
        pass
    assert observe.main([voter.address, "--data-dir", str(tmp_path), "--admin-enabled", "false"]) == 0


@pytest.mark.thorough
def test_an_observer_of_another_ensemble_starts_empty_as_advised_and_keeps_its_old_data(
    tmp_path: Path,
    started: list[Config],
    voter: Voter,  # noqa: F811
    caplog: pytest.LogCaptureFixture,
) -> None:
    with Server(tmp_path, observe=voter.address) as server:
        wait_until(lambda: is_same(server, voter.ensemble))
        before = records(server)
    with closing(Voter(Ensemble(8))) as other:
        other.ensemble.run(90)
        with closing(Server(tmp_path, observe=other.address)) as server:
            server.start(is_waiting=False)
            wait_until(lambda: "comes from another ensemble" in caplog.text)
            [flag] = re.findall(r"`zkstore observe \.\.\. (\S+)`", caplog.text)
            command = [other.address, "--data-dir", str(tmp_path), "--admin-enabled", "false", flag]
            assert observe.main(command) == 1 and not list(tmp_path.glob("former-*")), "the server still runs"
        other.ensemble.run(30)
        assert observe.main(command) == 0
        with Server(tmp_path, observe=other.address) as server:
            wait_until(lambda: is_same(server, other.ensemble))
    with open_source(*tmp_path.glob("former-*")) as old:
        assert dict(old.view().znodes(b"/")) == before


def test_the_web_ui_moves_to_another_port_unless_the_taken_one_was_requested(
    tmp_path: Path, started: list[Config], caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    taken, free = free_ports(2)
    monkeypatch.setattr(observing, "_HTTP_PORTS", (taken, free))
    (tmp_path / "own.cfg").write_text(f"admin.serverPort={taken}\n", encoding="utf-8")
    arguments = ["zk1:2888", str(tmp_path / "own.cfg"), "--data-dir", str(tmp_path / "data")]
    with socket.create_server(("127.0.0.1", taken)):
        assert observe.main(arguments) == observe.main([*arguments, "--admin-port", str(taken)]) == 0
    assert [each.admin_port for each in started] == [free, taken]
    assert f"the web UI is on port {free}" in caplog.text
