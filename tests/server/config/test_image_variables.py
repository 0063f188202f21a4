"""Configuring a server with the variables of ZooKeeper's container images."""

from pathlib import Path

import pytest

from zkstore.errors import ConfigError
from zkstore.server.access import authentication
from zkstore.server.config import image_variables, settings, unsupported_settings
from zkstore.server.config.loading import load

BITNAMI = {
    "ZOO_PORT_NUMBER": "2191",
    "ZOO_TICK_TIME": "1000",
    "ZOO_MAX_CNXNS": "7",
    "ZOO_MAX_SESSION_TIMEOUT": "40000",
    "ZOO_SNAPCOUNT": "5000",
    "ZOO_AUTOPURGE_INTERVAL": "0",
    "ZOO_AUTOPURGE_RETAIN_COUNT": "4",
    "ZOO_4LW_COMMANDS_WHITELIST": "srvr, mntr, ruok",
    "ZOO_ENABLE_AUTH": "no",
    "ZOO_LOG_LEVEL": "ERROR",
    "ALLOW_ANONYMOUS_LOGIN": "yes",
}


def test_bitnamis_variables_configure_a_standalone_server() -> None:
    config, warnings = load(None, {}, {**BITNAMI, "ZOO_SERVERS": "localhost:2888:3888", "ZOO_SERVER_ID": "1"})
    assert warnings == []
    assert config.ensemble is None
    assert (config.client_port, config.tick_ms, config.connections_max) == (2191, 1000, 7)
    assert (config.session_timeout_ms_max, config.checkpoint_txns, config.snapshots_kept) == (40_000, 5000, 4)
    assert config.four_letter_words == {"srvr", "mntr", "ruok"}


@pytest.mark.parametrize(
    ("servers", "ids"),
    [
        ("zk1:2888:3888,zk2:2888:3888;zk3:2888:3888 zk4:2888:3888:observer", {1, 2, 3, 4}),
        ("zk1:2888:3888::11,zk2:2888:3888::2,zk3:2888:3888::3,zk4:2888:3888:observer::7", {11, 2, 3, 7}),
    ],
)
def test_bitnamis_servers_are_counted_or_numbered(tmp_path: Path, servers: str, ids: set[int]) -> None:
    environ = {**BITNAMI, "ZOO_SERVERS": servers, "ZOO_SERVER_ID": "2", "ZOO_DATA_DIR": str(tmp_path)}
    config, warnings = load(None, {}, {**environ, "ZOO_LISTEN_ALLIPS_ENABLED": "yes"})
    assert warnings == []
    assert config.ensemble is not None
    assert config.ensemble.membership.by_id.keys() == ids
    assert len(config.ensemble.membership.voters) == 3
    assert config.ensemble.listens_everywhere
    assert {str(member.client) for member in config.ensemble.membership.members} == {"0.0.0.0:2191"}


@pytest.mark.parametrize(
    ("environ", "complaint"),
    [
        ({"ZOO_SERVERS": "3"}, "ZOO_SERVERS: 3 is not a server line; give items like server.1="),
        ({"ZOO_SERVERS": "zk1:2888:3888::x"}, "zk1:2888:3888::x is not a server line"),
        ({"ZOO_ENABLE_AUTH": "yes"}, "sessionRequireClientSASLAuth=true: .*name a users file"),
        ({"ZOO_TLS_CLIENT_ENABLE": "true", "ZOO_TLS_CLIENT_KEYSTORE_FILE": ""}, "TLS needs ssl.keyStore.location"),
        ({"ZOO_CFG_EXTRA": "server.1"}, "ZOO_CFG_EXTRA: server.1 is not a setting"),
    ],
)
def test_unsupported_or_invalid_variables_are_refused(environ: dict[str, str], complaint: str) -> None:
    with pytest.raises(ConfigError, match=complaint):
        authentication.load(load(None, {}, environ)[0])


def test_tls_has_its_port_and_its_files(tmp_path: Path) -> None:
    environ = {"ZOO_TLS_CLIENT_ENABLE": "yes", "ZOO_TLS_CLIENT_KEYSTORE_FILE": "/certs/zk.pem"}
    config, _ = load(None, {}, {**environ, "ZOO_PORT_NUMBER": "2181", "ZOO_TLS_CLIENT_AUTH": "none"})
    assert (config.client_port, config.secure_client_port) == (2181, 3181)
    assert config.tls_certificate_file == Path("/certs/zk.pem")


def test_the_plain_port_stays_open_beside_one_for_tls_as_in_the_images(tmp_path: Path) -> None:
    for environ in (
        {"ZOO_TLS_CLIENT_ENABLE": "true", "ZOO_TLS_PORT_NUMBER": "2281"},
        {"ZOO_CFG_EXTRA": "secureClientPort=2281"},
        {"ZOO_CFG_secureClientPort": "2281", "ZOO_SERVERS": "zk1:2888:3888"},
    ):
        config, _ = load(None, {}, environ)
        assert (config.client_port, config.secure_client_port) == (2181, 2281)


@pytest.mark.parametrize(("answer", "is_open"), [("yes", True), ("", True), ("no", False), ('"false"', False)])
def test_bitnamis_variable_can_disable_the_http_port(answer: str, is_open: bool) -> None:
    assert load(None, {}, {**BITNAMI, "ZOO_ENABLE_ADMIN_SERVER": answer})[0].admin_enabled is is_open


def test_the_http_port_can_be_changed_without_enabling_it_explicitly() -> None:
    assert load(None, {}, {**BITNAMI, "ZOO_ADMIN_SERVER_PORT_NUMBER": "9090"})[0].admin_port == 9090


def test_more_settings_may_have_blanks_and_comments_as_in_a_file() -> None:
    extra = "# for the nightly jobs\nsnapCount = 70   # often\nmaxClientCnxns=9\n"
    assert load(None, {}, {"ZOO_CFG_EXTRA": extra}) == load(
        None, {}, {"ZOO_CFG_EXTRA": "snapCount=70 maxClientCnxns=9"}
    )
    with pytest.raises(ConfigError, match="a setting stands after a #"):  # The image would enable TLS.
        load(None, {}, {"ZOO_CFG_EXTRA": "snapCount=70\n# sslQuorum=true"})


def test_the_legacy_port_variable_applies_if_no_other_port_is_set() -> None:
    assert load(None, {}, {"ZOO_PORT": "2191"})[0].client_port == 2191
    servers = "server.1=zk1:2888:3888;2181 server.2=zk2:2888:3888;2181 server.3=zk3:2888:3888;2181"
    assert load(None, {}, {"ZOO_PORT": "2191", "ZOO_MY_ID": "1", "ZOO_SERVERS": servers})[0].client_port == 2181


def test_a_standalone_server_can_get_another_port_without_a_server_id(tmp_path: Path) -> None:
    """This follows the documentation of the official image."""
    environ = {"ZOO_DATA_DIR": str(tmp_path), "ZOO_USER": "zookeeper"}
    config, warnings = load(None, {}, {**environ, "ZOO_SERVERS": "server.1=localhost:2888:3888;31337"})
    assert (config.client_port, config.ensemble, warnings) == (31337, None, [])


def test_sasl_users_from_variables_need_no_users_file() -> None:
    environ = {"ZOO_ENABLE_AUTH": "yes", "ZOO_SERVER_USERS": "ann;ben", "ZOO_SERVER_PASSWORDS": "one;two"}
    config, warnings = load(None, {}, environ)
    assert (config.sasl_passwords, warnings) == ((("ann", "one"), ("ben", "two")), [])


@pytest.mark.parametrize(
    ("written", "meant"),
    [("it's',s3cret\"", ("it's'", 's3cret"')), ('"one,two"', ("one", "two")), ("'one;two'", ("one", "two"))],
)
def test_only_quotes_around_the_whole_list_are_stripped_from_passwords(written: str, meant: tuple[str, str]) -> None:
    environ = {"ZOO_ENABLE_AUTH": "yes", "ZOO_SERVER_USERS": "ann,ben", "ZOO_SERVER_PASSWORDS": written}
    assert dict(load(None, {}, environ)[0].sasl_passwords) == dict(zip(("ann", "ben"), meant, strict=True))


def test_any_variable_of_either_image_may_come_as_a_file(tmp_path: Path) -> None:
    """If the file were ignored, all three servers would take id 1."""
    said = {
        "ZOO_MY_ID": "3\n",
        "ZOO_SERVERS": "server.1=zk1:2888:3888;2181 server.2=zk2:2888:3888;2181\nserver.3=zk3:2888:3888;2181\n",
        "ZOO_CFG_EXTRA": "enforceQuota=true\nquorumListenOnAllIPs=true\n",
    }
    for name, content in said.items():
        (tmp_path / name).write_text(content)
    config, warnings = load(None, {}, {f"{name}_FILE": str(tmp_path / name) for name in said})
    assert config.ensemble is not None
    assert (config.ensemble.server_id, config.ensemble.listens_everywhere, config.enforce_quota) == (3, True, True)
    assert warnings == []


def test_options_for_java_may_come_as_a_file(tmp_path: Path) -> None:
    (tmp_path / "flags").write_text("-Xmx1g -Djute.maxbuffer=5000000\n")
    assert load(None, {}, {"JVMFLAGS_FILE": str(tmp_path / "flags")})[0].frame_bytes_max == 5_000_000
    with pytest.raises(ConfigError, match="name a file that holds JVMFLAGS"):
        load(None, {}, {"JVMFLAGS_FILE": str(tmp_path / "none")})


@pytest.mark.parametrize(
    ("environ", "meant"),
    [
        ({"ZOO_TLS_CLIENT_ENABLED": "yes"}, "ZOO_TLS_CLIENT_ENABLE"),
        ({"ZOO_ENABLE_AUTHS": "true"}, "ZOO_ENABLE_AUTH"),
        ({"ZOOKEEPER_CLIENT_PORT": "2181", "ZOOKEEPER_SSL_CLIENTAUTH": "need"}, "ZOOKEEPER_SSL_CLIENT_AUTH"),
        ({"ZKSTORE_REQUIRES_SASL": "true"}, "ZKSTORE_REQUIRE_SASL"),
    ],
)
def test_a_misspelt_security_variable_is_refused(environ: dict[str, str], meant: str) -> None:
    with pytest.raises(ConfigError, match=f"it may be meant to protect; did you mean {meant}"):
        load(None, {}, environ)
    assert load(None, {}, {name: "no" if value != "2181" else value for name, value in environ.items()})


@pytest.mark.parametrize(
    "environ", [{"ZOO_SSL_QUORUM": "true"}, {"ZKSTORE_TLS": "yes"}, {"ZOO_CFG_EXTRA": "enable.authentication=true"}]
)
def test_an_unknown_variable_that_enables_security_is_refused(environ: dict[str, str]) -> None:
    with pytest.raises(ConfigError, match="it may be meant to protect"):
        load(None, {}, environ)
    [name] = environ
    assert load(None, {}, {name: environ[name].replace("true", "false").replace("yes", "no")})


@pytest.mark.parametrize("name", ["LOG_DIR", "URL", "QUORUM", "HOST", "CONNECT", "SASL_ENABLED", "USER", "HEAP_OPTS"])
def test_variables_of_clients_are_not_treated_as_typos(name: str) -> None:
    environ = {"ZOOKEEPER_CLIENT_PORT": "2181", f"ZOOKEEPER_{name}": "zk1"}
    assert load(None, {}, environ)[1] == []


@pytest.mark.parametrize("between", [";", " ; ", ",", "\n"])
@pytest.mark.parametrize("numbered", [False, True])
def test_confluents_server_list_accepts_other_separators_and_numbered_items(between: str, numbered: bool) -> None:
    servers = [f"server.{number}=" * numbered + f"zk{number}:2888:3888" for number in (1, 2, 3)]
    environ = {"ZOOKEEPER_CLIENT_PORT": "2181", "ZOOKEEPER_SERVER_ID": "3", "ZOOKEEPER_SERVERS": between.join(servers)}
    config, warnings = load(None, {}, {**environ, "ZOOKEEPER_SNAP_COUNTS": "7"})
    assert config.ensemble is not None
    assert [member.addresses[0].host for member in config.ensemble.membership.members] == ["zk1", "zk2", "zk3"]
    assert warnings == ["ZOOKEEPER_SNAP_COUNTS: unknown variable, ignored; did you mean ZOOKEEPER_SNAP_COUNT?"]


def test_the_default_data_directory_is_the_images_volume(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(image_variables, "DATA_DIRS", {"ZOO_": str(tmp_path / "volume")})
    assert load(None, {}, BITNAMI)[0].data_dir == Path("data")
    (tmp_path / "volume").mkdir()
    config, [note] = load(None, {}, BITNAMI)
    assert config.data_dir == tmp_path / "volume"
    assert note.endswith("volume, as the image does")
    assert load(None, {"data_dir": "/srv"}, BITNAMI)[0].data_dir == Path("/srv")
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "format").write_text("1")
    assert load(None, {}, BITNAMI)[0].data_dir == Path("data")


def test_the_log_level_variable_applies_even_with_a_config_file(tmp_path: Path) -> None:
    (tmp_path / "zoo.cfg").write_text(f"dataDir={tmp_path}\n")
    for place in ({}, {"ZOO_CONF_DIR": str(tmp_path)}):
        assert load(None, {}, {"ZOO_LOG4J_PROP": "DEBUG,CONSOLE", **place})[0].log_level == "debug"
        both = {"ZOO_LOG_LEVEL": "WARN", "ZOO_LOG4J_PROP": "INFO, ROLLINGFILE", **place}
        assert load(None, {}, both) == (load(None, {}, {"ZKSTORE_LOG_LEVEL": "warning", **place})[0], [])


@pytest.mark.parametrize(
    ("name", "ours"),
    [
        ("ZOOKEEPER_DATA_DIR", "ZKSTORE_DATA_DIR"),
        ("ZOOKEEPER_DATA_LOG_DIR", "ZKSTORE_DATA_LOG_DIR"),
        ("ZOOKEEPER_RECONFIG_ENABLED", "ZKSTORE_RECONFIG_ENABLED"),
    ],
)
def test_an_unknown_confluent_variable_that_resembles_a_setting_gets_a_hint(name: str, ours: str) -> None:
    config, warnings = load(
        None, {}, {"ZOOKEEPER_CLIENT_PORT": "2181", name: "/srv/zk", "ZOOKEEPER_CONNECT": "zk1:2181"}
    )
    assert config.data_dir == Path("data")
    assert warnings == [f"{name}: ignored, as in Confluent's image; give {ours}"]
    assert load(None, {}, {name: "/srv/zk"})[1] == []


def test_each_variable_has_one_row_and_names_a_setting_that_exists() -> None:
    rows = image_variables.VARIABLES
    assert len({row.name for row in rows}) == len(rows)
    assert {row.needs for row in rows} <= {"", *image_variables.names(image_variables.Kind.SWITCH)}
    keys = {row.setting.partition("=")[0] for row in rows} - {"", "server", "group", "weight"}
    assert [key for key in keys if not (settings.find(key) or unsupported_settings.find(key, is_member=True))] == []


def test_an_unknown_variable_gets_a_warning_without_its_value() -> None:
    assert load(None, {}, {"ZOO_COLOUR": "hunter2"})[1] == ["ZOO_COLOUR: unknown variable, ignored"]
