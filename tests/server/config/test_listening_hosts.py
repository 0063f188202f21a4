"""Which settings open a server's ports to other machines."""

from pathlib import Path

import pytest

from zkstore.server.config.config import Config
from zkstore.server.config.image_variables import DEFAULT_HTTP_HOST
from zkstore.server.config.loading import load

LOCAL, OPEN = ("localhost",) * 3, ("0.0.0.0",) * 3
LINES = "server.1=new1:2888:3888\nserver.2=new2:2888:3888\n"
TOML_LINE = '"server.{0}" = "new{0}:2888:3888"\n'


def hosts(config: Config) -> tuple[str, str, str]:
    return config.client_host, config.secure_client_host, config.metrics_host


@pytest.fixture(autouse=True)
def in_empty_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def saved(name: str, text: str) -> Path:
    Path(name).write_text(text)
    return Path(name)


@pytest.mark.parametrize(
    ("flags", "environ", "expected"),
    [
        ({}, {}, LOCAL),
        ({"secure_client_port": "2281", "metrics_port": "7000"}, {}, LOCAL),
        ({}, {"ZKSTORE_CLIENT_PORT": "2182"}, LOCAL),
        ({}, {"ZOO_LOG4J_PROP": "INFO,CONSOLE", "ZOO_LOG_DIR": "/logs", "ZOOKEEPER_SERVERS": "zk1:2181"}, LOCAL),
        ({"client_host": "0.0.0.0"}, {}, OPEN),
        ({}, {"ZKSTORE_CLIENT_HOST": "10.0.0.1"}, ("10.0.0.1",) * 3),
        ({"secure_client_host": "0.0.0.0"}, {}, ("localhost", "0.0.0.0", "localhost")),
        ({}, {"ZOO_CONF_DIR": "conf"}, OPEN),
        ({}, {DEFAULT_HTTP_HOST: "0.0.0.0"}, OPEN),
        ({}, {"ZOO_PORT_NUMBER": "2181"}, OPEN),
        ({}, {"ZOOKEEPER_CLIENT_PORT": "2181"}, OPEN),
    ],
)
def test_without_a_file_only_a_host_or_an_image_opens_the_ports(flags, environ, expected) -> None:
    assert hosts(load(None, flags, environ)[0]) == expected


@pytest.mark.parametrize(
    ("name", "text", "expected"),
    [
        ("zoo.cfg", "clientPort=2181", OPEN),
        ("zookeeper.properties", "clientPort=2181", OPEN),
        ("zoo.cfg", "clientPortAddress=127.0.0.1", ("127.0.0.1", "0.0.0.0", "0.0.0.0")),
        ("zoo.cfg", "zkstore.observe=zk1,zk2", LOCAL),
        ("zoo.cfg", "zkstore.observe=zk1,zk2\nsecureClientPort=2281", LOCAL),
        ("zoo.cfg", f"zkstore.observe=new1,new2\n{LINES}", LOCAL),
        ("zoo.cfg", "zkstore.observe=zk1,zk2\nclientPortAddress=0.0.0.0", OPEN),
        ("zoo.cfg", f"zkstore.observe=zk1,zk2\n{LINES}", OPEN),
        ("zkstore.toml", "client_port = 2181", LOCAL),
        ("zkstore.toml", TOML_LINE.format(1), OPEN),
        ("zkstore.toml", TOML_LINE.format(1) + TOML_LINE.format(2), OPEN),
        ("zkstore.toml", 'dynamic_config_file = "lines"', OPEN),
        ("zkstore.toml", 'dynamic_config_file = "lines"\nobserve = "new1,new2"', LOCAL),
    ],
)
def test_a_zoo_cfg_or_a_server_line_opens_the_ports(name, text, expected) -> None:
    saved("lines", LINES)
    assert hosts(load(saved(name, text), {"my_id": "1"}, {})[0]) == expected


@pytest.mark.parametrize(
    "environ",
    [
        {},
        {"ZOO_CONF_DIR": "."},
        {"ZOOCFGDIR": "."},
        {"ZOO_CFG_EXTRA": "clientPortAddress=0.0.0.0 secureClientPortAddress=0.0.0.0"},
        {"ZOOKEEPER_CLIENT_PORT": "2181", "ZOOKEEPER_CLIENT_PORT_ADDRESS": "0.0.0.0"},
    ],
)
def test_only_its_own_host_opens_an_observer(environ) -> None:
    keys = ("clientPortAddress", "secureClientPortAddress", "metricsProvider.httpHost", "admin.serverAddress")
    saved("zoo.cfg", "".join(f"{key}=0.0.0.0\n" for key in keys))
    config, warnings = load(None, {"observe": "zk1,zk2"}, environ)
    assert (hosts(config), config.admin_host) == (LOCAL, "127.0.0.1")
    assert any("an observer ignores it; give --client-host" in each for each in warnings) == bool(environ)
    assert hosts(load(None, {"observe": "zk1,zk2", "client_host": "0.0.0.0"}, environ)[0]) == OPEN
    assert hosts(load(None, {"observe": "zk1,zk2"}, environ | {"ZKSTORE_CLIENT_HOST": "0.0.0.0"})[0]) == OPEN


def test_an_observer_in_the_image_answers_the_probes() -> None:
    config, _ = load(None, {}, {"ZKSTORE_OBSERVE": "zk1,zk2", DEFAULT_HTTP_HOST: "0.0.0.0"})
    assert (hosts(config), config.admin_host) == (LOCAL, "0.0.0.0")


def test_the_new_servers_of_a_takeover_are_reachable() -> None:
    path, flags = saved("zoo.cfg", LINES), {"my_id": "1", "observe": "zk1,zk2"}
    assert hosts(load(path, flags, {})[0]) == OPEN
    # A voter's lines look like a successor's if they spell the voters differently.
    assert hosts(load(path, flags, {}, stays_local=True)[0]) == LOCAL
