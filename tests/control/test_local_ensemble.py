"""The files and the ports of an ensemble on one machine; its processes run in tests/interop/test_local_ensemble.py."""

import json
import logging
import os
import re
import socket
from contextlib import ExitStack
from pathlib import Path

import pytest

from zkstore.cli.serve import program
from zkstore.control import local_ensemble
from zkstore.errors import ConfigError
from zkstore.net.peers.authentication import EnsembleSecret
from zkstore.server.config import loading
from zkstore.testing.ports import free_ports


def prepare(directory: Path, count: int = 3, first_port: int | None = None) -> list[local_ensemble.LocalServer]:
    with ExitStack() as claims:
        return local_ensemble.prepare(directory, count, first_port or free_ports(1)[0], claims)


def found_for(wish: range) -> list[int]:
    with ExitStack() as claims:
        return local_ensemble.free_ports([wish], claims)[0]


def test_the_first_start_writes_what_each_server_is_told(tmp_path: Path) -> None:
    servers = prepare(tmp_path)

    for number, server in enumerate(servers, 1):
        config, warnings = loading.load(tmp_path / f"{number}.cfg", {}, {})
        assert warnings == []
        assert config.data_dir == server.directory == tmp_path / str(number)
        assert config.ensemble is not None
        assert config.ensemble.server_id == number
        assert config.ensemble.membership.members == tuple(each.member for each in servers)
        assert server.client_address == f"127.0.0.1:{config.client_port}"
        assert config.client_host == "127.0.0.1"


def test_the_servers_share_a_secret_that_is_for_the_owner_only(tmp_path: Path) -> None:
    prepare(tmp_path)

    secret_file = tmp_path / "ensemble.secret"
    text = secret_file.read_text(encoding="utf-8").strip()
    assert len(text) == 64
    assert secret_file.stat().st_mode & 0o777 == 0o600
    for number in (1, 2, 3):
        config, _ = loading.load(tmp_path / f"{number}.cfg", {}, {})
        assert config.ensemble is not None
        assert config.ensemble.secret == EnsembleSecret((text,))
        assert text not in repr(config)
    assert prepare(tmp_path / "other") and (tmp_path / "other" / "ensemble.secret").read_text(encoding="utf-8") != text


def test_later_starts_find_the_same_servers(tmp_path: Path) -> None:
    servers = prepare(tmp_path)

    assert prepare(tmp_path, 3, 1) == servers


def test_a_path_with_a_backslash_is_found_again(tmp_path: Path) -> None:
    prepare(tmp_path / "a\\b")

    assert loading.load(tmp_path / "a\\b" / "1.cfg", {}, {})[0].data_dir == tmp_path / "a\\b" / "1"


def test_another_number_of_servers_is_refused(tmp_path: Path) -> None:
    prepare(tmp_path)

    with pytest.raises(ConfigError, match="holds an ensemble of 3; give --ensemble 3"):
        prepare(tmp_path, 5, 2181)


def test_only_the_data_and_the_secret_are_closed_to_other_users(tmp_path: Path) -> None:
    (tmp_path / "folder").mkdir()
    (tmp_path / "file").touch()
    prepare(tmp_path / "a/b")

    modes = {path.name: path.stat().st_mode & 0o777 for path in tmp_path.rglob("*")}
    assert modes["a"] == modes["b"] == modes["folder"]
    assert modes["1.cfg"] == modes["myid"] == modes["file"]
    assert (modes["1"], modes["ensemble.secret"]) == (0o700, 0o600)


def test_a_directory_that_cannot_be_listed_gets_durable_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    real_open, synced = os.open, set()

    def open_unless_listing(path, *arguments):
        if path == tmp_path:
            raise PermissionError
        return real_open(path, *arguments)

    with monkeypatch.context() as patch:  # A mode would not stop root.
        patch.setattr(os, "open", open_unless_listing)
        patch.setattr(os, "access", lambda path, _: path != tmp_path)
        patch.setattr(os, "sync", lambda: synced.update(tmp_path.iterdir()))
        assert len(prepare(tmp_path)) == 3
    assert synced == set(tmp_path.iterdir())


def test_a_directory_that_cannot_be_used_is_named(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("", encoding="utf-8")

    with pytest.raises(ConfigError, match=r"file: not a directory; choose another --data-dir"):
        prepare(tmp_path / "file")


def test_every_server_needs_a_port_for_clients(tmp_path: Path) -> None:
    (tmp_path / "1.cfg").write_text("server.1=127.0.0.1:2888:3888\n", encoding="utf-8")

    with pytest.raises(ConfigError, match=r"server\.1 names no address for clients"):
        prepare(tmp_path, 1, 2181)


def test_ports_are_the_wished_ones_if_all_of_them_are_free() -> None:
    [first] = free_ports(1)
    assert found_for(range(first, first + 1)) == [first]

    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        found = found_for(range(port, port + 3))
    assert port not in found
    assert found == list(range(found[0], found[0] + 3))
    assert port < found[0] < port + 100


def test_the_ports_are_told_and_why_they_are_not_the_usual_ones(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    [port] = free_ports(1)
    with socket.create_server(("127.0.0.1", port)):
        [server] = prepare(tmp_path, 1, port)

    assert f"ports: clients {server.client_address.split(':')[1]} ({port} is not free), replication " in caplog.text


def test_ensembles_that_are_prepared_at_once_get_ports_of_their_own(tmp_path: Path) -> None:
    [first] = free_ports(1)
    with ExitStack() as claims:
        files = [local_ensemble.prepare(tmp_path / name, 3, first, claims)[0].config_path for name in ("a", "b")]
    ports = [port for file in files for port in re.findall(r"[0-9]:([0-9]+)", file.read_text())]
    ports += [port for file in files for port in re.findall(r"[0-9]:[0-9]+:([0-9]+);", file.read_text())]
    assert len(ports) == len(set(ports)) == 18


def test_ports_beyond_the_last_one_are_not_wished_for() -> None:
    found = found_for(range(65534, 65538))

    assert len(set(found)) == 4
    assert all(0 < port < 65536 for port in found)


def test_variables_that_are_for_one_server_alone_are_for_none_of_several() -> None:
    for_one = {f"ZKSTORE_{name.upper()}": "1" for name in local_ensemble.PER_SERVER_SETTINGS}
    of_an_image = {"ZOOKEEPER_SERVER_ID": "5", "ZOOKEEPER_SECURE_CLIENT_PORT": "2281", "ZOO_MY_ID": "5"}
    for_all = {"ZKSTORE_SKIP_ACL": "yes", "ZOOKEEPER_TICK_TIME": "500", "PATH": "/bin"}
    assert local_ensemble.inherited_environment(for_one | of_an_image | for_all) == for_all


def test_a_server_s_log_becomes_ours_with_its_number(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG)
    record = {"time": "now", "level": "warning", "logger": "x", "message": "it is so", "path": "/a"}

    local_ensemble.relay_log_line(2, json.dumps(record))
    for line in ("Traceback (most recent call last):", "[]", '{"level": "loud"}', "3"):
        local_ensemble.relay_log_line(3, line)

    assert [(each.levelname, each.getMessage()) for each in caplog.records] == [
        ("WARNING", "server 2: it is so path=/a"),
        ("WARNING", "server 3: Traceback (most recent call last):"),
        ("WARNING", "server 3: []"),
        ("WARNING", 'server 3: {"level": "loud"}'),
        ("WARNING", "server 3: 3"),
    ]


def test_what_a_server_logs_is_not_sifted_again(caplog: pytest.LogCaptureFixture) -> None:
    local_ensemble.relay_log_line(1, json.dumps({"level": "debug", "message": "a detail"}))
    assert caplog.messages == ["server 1: a detail"]


@pytest.mark.parametrize(
    ("arguments", "complaint"),
    [
        (["zoo.cfg"], "zoo.cfg: with --ensemble each server has a file of its own, below --data-dir"),
        (["--my-id", "3"], "--my-id is for one server, not for an ensemble"),
        (["--secure-client-port", "2281"], "--secure-client-port is for one server"),
        (["--client-port", "x"], "--data-dir and --client-port: give a whole number from 1 to 65535"),
    ],
)
def test_what_makes_no_ensemble_ends_with_code_2(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], arguments: list[str], complaint: str
) -> None:
    assert program.main(["--ensemble", "3", "--data-dir", str(tmp_path), *arguments]) == 2

    assert complaint in capsys.readouterr().err
