"""The precedence of the sources of settings, and the warnings about overridden values."""

from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from zkstore.errors import ConfigError
from zkstore.server.access import authentication
from zkstore.server.config import image_variables
from zkstore.server.config.config import Config
from zkstore.server.config.loading import load

OFFICIAL = {**image_variables.PRESETS, "ZOO_CONF_DIR": "/conf", "ZOO_LOG_DIR": "/logs"}

SERVICE_NAMES = st.from_regex(r"[A-Z][A-Z0-9]{0,8}(_[A-Z][A-Z0-9]{0,8}){0,2}", fullmatch=True)


@settings(deadline=None)
@given(
    base=st.sampled_from(["ZKSTORE", "ZKSTORE_CLIENT", "ZKSTORE_SECURE_CLIENT", "ZOO", "ZOO_CFG", "ZOOKEEPER_CLIENT"]),
    more=st.one_of(st.just(""), SERVICE_NAMES.map("_{}".format)),
    port=st.integers(1, 65535),
    protocol=st.sampled_from(["TCP", "UDP", "SCTP"]),
)
def test_kubernetes_service_variables_are_ignored(base: str, more: str, port: int, protocol: str) -> None:
    address = f"{protocol.lower()}://10.96.0.12:{port}"
    numbered = f"{base}{more}_PORT_{port}_{protocol}"
    environ = {
        f"{base}{more}_SERVICE_HOST": "10.96.0.12",
        f"{base}{more}_SERVICE_PORT": str(port),
        f"{base}{more}_SERVICE_PORT_CLIENT": str(port),
        f"{base}{more}_PORT": address,
        numbered: address,
        f"{numbered}_PROTO": protocol.lower(),
        f"{numbered}_PORT": str(port),
        f"{numbered}_ADDR": "10.96.0.12",
    }
    assert load(None, {}, environ) == (Config(), [])


def test_a_mounted_file_replaces_the_images_variables(tmp_path: Path) -> None:
    (tmp_path / "zoo.cfg").write_text("dataDir=/srv/zk\ntickTime=3000\n")
    environ = {**OFFICIAL, "ZOO_CONF_DIR": str(tmp_path)}
    for path in (None, tmp_path / "zoo.cfg"):
        config, warnings = load(path, {}, environ)
        assert (config.data_dir, config.data_log_dir, config.tick_ms) == (Path("/srv/zk"), None, 3000)
        assert warnings == []

    _, [warning] = load(None, {}, {**environ, "ZOO_SERVERS": "server.1=a:1:2 server.2=b:1:2", "ZOO_TICK_TIME": "1000"})
    assert warning.startswith("ZOO_TICK_TIME, ZOO_SERVERS: ignored, because ")


def test_the_myid_file_overrides_the_images_variable(tmp_path: Path) -> None:
    (tmp_path / "myid").write_text("2\n")
    environ = {"ZOO_DATA_DIR": str(tmp_path), "ZOO_SERVERS": "server.1=a:1:2;3 server.2=b:1:2;4 server.3=c:1:2;5"}
    config, warnings = load(None, {}, {**environ, "ZOO_MY_ID": "2"})
    assert config.ensemble is not None and config.ensemble.server_id == 2
    assert warnings == []

    config, [warning] = load(None, {}, {**environ, "ZOO_MY_ID": "1"})
    assert config.ensemble is not None and config.ensemble.server_id == 2
    assert warning == f"ZOO_MY_ID=1: {tmp_path}/myid overrides it with another number"


def test_bitnamis_variables_are_applied(tmp_path: Path) -> None:
    secret = tmp_path / "servers"
    secret.write_text("a:1:2,b:1:2,c:1:2\n")
    config, warnings = load(
        None,
        {},
        {
            "ZOO_CFG_sessionRequireClientSASLAuth": "true",
            "ZOO_CFG_ssl_clientAuth": "want",
            "ZOO_CFG_connection_throttle_tokens": "7",
            "ZOO_CFG_autopurge_snapRetainCount": "6",
            "ZOO_SERVERS_FILE": str(secret),
            "ZOO_SERVER_ID": "3",
            "ZOO_TICKTIME": "5",
        },
    )
    assert config.require_sasl and (config.throttle_tokens, config.snapshots_kept) == (7, 6)
    assert config.ensemble is not None and len(config.ensemble.membership.members) == 3
    assert warnings[0] == "ZOO_TICKTIME: unknown variable, ignored; did you mean ZOO_TICK_TIME?"

    with pytest.raises(
        ConfigError, match=r"ZOO_SERVERS_FILE=/no/where: cannot be read .*name a file that holds ZOO_SER"
    ):
        load(None, {}, {"ZOO_SERVERS_FILE": "/no/where"})


def test_bitnamis_users_can_log_in_and_authentication_is_required() -> None:
    environ = {"ZOO_ENABLE_AUTH": "yes", "ZOO_SERVER_USERS": "alice,bob", "ZOO_SERVER_PASSWORDS": "a;s3cret"}
    config, _ = load(None, {}, environ)
    found = authentication.load(config)
    assert found.sasl is not None and found.sasl.passwords == {"alice": "a", "bob": "s3cret"}
    assert found.required_schemes == {"sasl"}
    assert "s3cret" not in repr(config)
    with pytest.raises(ConfigError, match="as many names are needed"):
        load(None, {}, {**environ, "ZOO_SERVER_USERS": "alice"})


def test_jvm_options_apply_and_a_file_overrides_those_that_have_a_zoo_cfg_key(tmp_path: Path) -> None:
    path = tmp_path / "zoo.cfg"
    path.write_text("dataDir=/srv/zk\njute.maxbuffer=1000\nsnapCount=70\n")
    environ = {
        "JVMFLAGS": "-Xmx512m -Djute.maxbuffer=4000000 -Dzookeeper.snapCount=60 -Dcom.sun.management.jmxremote",
        "SERVER_JVMFLAGS": "-Dzookeeper.maxCnxns=9 -Dzookeeper.root.logger=INFO,CONSOLE -Djava.awt.headless=true",
    }
    config, warnings = load(None, {}, environ)
    assert (config.frame_bytes_max, config.checkpoint_txns, config.connections_max) == (4_000_000, 60, 9)
    assert warnings == []
    config, [warning] = load(path, {}, environ)
    assert (config.frame_bytes_max, config.checkpoint_txns) == (4_000_000, 70)
    assert warning.endswith("jute.maxbuffer=1000: JVMFLAGS: jute.maxbuffer=4000000 overrides it")


def test_confluents_variables_apply_only_if_they_are_meant_for_a_server(tmp_path: Path) -> None:
    environ = {
        "ZOOKEEPER_CLIENT_PORT": "2190",
        "ZOOKEEPER_SERVERS": "a:2888:3888;b:2888:3888;c:2888:3888",
        "ZOOKEEPER_SERVER_ID": "2",
        "ZOOKEEPER_TICK_TIME": "1000",
        "ZOOKEEPER_SSL_KEYSTORE_LOCATION": "/certs/zk.pem",
        "ZOOKEEPER_SECURE_CLIENT_PORT": "2191",
        "KAFKA_OPTS": "-Dzookeeper.4lw.commands.whitelist=ruok,mntr",
        "ZKSTORE_DATA_DIR": str(tmp_path),
    }
    config, warnings = load(None, {}, environ)
    assert warnings == []
    assert config.ensemble is not None and config.ensemble.server_id == 2
    assert config.ensemble.membership.by_id.keys() == {1, 2, 3}
    assert (config.client_port, config.secure_client_port, config.tick_ms) == (2190, 2191, 1000)
    assert config.four_letter_words == {"srvr", "ruok", "mntr"}

    assert load(None, {}, {"ZOOKEEPER_SERVERS": "zk1:2181,zk2:2181", "ZOOKEEPER_HOST": "zk1"}) == (Config(), [])


def in_image(**settings: object) -> Config:
    return Config(client_host="0.0.0.0", secure_client_host="0.0.0.0", metrics_host="0.0.0.0", **settings)


def test_the_port_for_prometheus_is_set_by_the_class_that_opens_it() -> None:
    extra = "metricsProvider.className=x.y.PrometheusMetricsProvider metricsProvider.httpPort=7070"
    assert load(None, {}, {"ZOO_CFG_EXTRA": extra}) == (in_image(metrics_enabled=True, metrics_port=7070), [])
    assert load(None, {"metrics_enabled": "true"}, {})[0].metrics_enabled is True
    silent = {"ZOO_CFG_EXTRA": "metricsProvider.className=x.DefaultMetricsProvider"}
    assert load(None, {}, silent) == (in_image(metrics_enabled=False), [])
    config, [warning] = load(None, {}, {"ZOO_CFG_EXTRA": "metricsProvider.className=org.example.Graphite"})
    assert config == in_image(metrics_enabled=False)
    assert "PrometheusMetricsProvider opens a port" in warning


@pytest.mark.parametrize(
    "environ",
    [
        {"ZOO_CFG_EXTRA": "admin.serverPort=9090 admin.serverAddress=0.0.0.0"},
        {"JVMFLAGS": "-Dzookeeper.admin.serverPort=9090 -Dzookeeper.admin.serverAddress=0.0.0.0"},
        {"ZKSTORE_ADMIN_PORT": "9090", "ZKSTORE_ADMIN_HOST": "0.0.0.0"},
    ],
)
def test_the_http_port_follows_the_images_variables(environ: dict[str, str]) -> None:
    expected = in_image if "ZOO_CFG_EXTRA" in environ else Config
    assert load(None, {}, environ) == (expected(admin_port=9090, admin_host="0.0.0.0"), [])
    assert load(None, {}, {"ZOO_ADMINSERVER_ENABLED": "false"}) == (in_image(admin_enabled=False), [])


SERVERS = st.lists(
    st.from_regex(r"[a-z][a-z0-9-]{0,9}(\.[a-z]{1,5})?", fullmatch=True), min_size=2, max_size=5, unique=True
)


@settings(deadline=None)
@given(names=SERVERS, between=st.sampled_from([" ", "\n", ",", ", ", ";", "; "]), quote=st.sampled_from(["", '"', "'"]))
def test_server_lists_accept_various_separators(names: list[str], between: str, quote: str) -> None:
    numbered = [f"server.{number}={name}:2888:3888;2182" for number, name in enumerate(names, 1)]
    counted = [f"{name}:2888:3888;2182" for name in names]
    for servers in (numbered, counted):
        text = quote + between.join(servers) + quote
        config, _ = load(None, {}, {"ZOO_SERVERS": text, "ZOO_MY_ID": "2", "ZOO_DATA_DIR": "/no/where"})
        assert config.ensemble is not None and config.client_port == 2182
        assert [member.addresses[0].host for member in config.ensemble.membership.members] == names


def test_a_server_without_an_id_is_server_1_as_in_the_image(tmp_path: Path) -> None:
    environ = {"ZOO_DATA_DIR": str(tmp_path), "ZOO_SERVERS": "server.1=a:1:2;3 server.2=b:1:2;4 server.3=c:1:2;5"}
    config, [warning] = load(None, {}, environ)
    assert config.ensemble is not None and config.ensemble.server_id == 1
    assert warning.startswith("ZOO_SERVERS: this is server 1, as in the image")
    (tmp_path / "myid").write_text("3")
    config, warnings = load(None, {}, environ)
    assert config.ensemble is not None and (config.ensemble.server_id, warnings) == (3, [])


def test_the_images_variables_can_configure_an_ensemble_of_one(tmp_path: Path) -> None:
    config, _ = load(None, {}, {"ZOO_STANDALONE_ENABLED": "false", "ZOO_DATA_DIR": str(tmp_path)})
    assert config.ensemble is not None and len(config.ensemble.membership.members) == 1
    path = tmp_path / "zoo.cfg"
    path.write_text(f"dataDir={tmp_path}\nstandaloneEnabled=false\n")
    config, [warning] = load(path, {}, {})
    assert config.ensemble is None and "no server.N line names a server, so this one runs standalone" in warning


def test_servers_in_a_misspelt_variable_are_refused() -> None:
    with pytest.raises(ConfigError, match=r"ZOO_SERVER=.*did you mean ZOO_SERVERS"):
        load(None, {}, {"ZOO_SERVER": "server.1=a:1:2;3 server.2=b:1:2;4"})


def test_a_line_with_an_address_wins_over_one_for_all_interfaces(tmp_path: Path) -> None:
    path = tmp_path / "zoo.cfg"
    path.write_text(f"dataDir={tmp_path}\nclientPortAddress=0.0.0.0\nclientPort=5\nserver.1=a:1:2;127.0.0.1:5\n")
    config, _ = load(path, {}, {})
    assert (config.client_host, config.client_port) == ("127.0.0.1", 5)


def test_jvm_options_may_be_in_an_argument_file(tmp_path: Path) -> None:
    options = tmp_path / "jvm.options"
    options.write_text("-Xmx1g\n-Dzookeeper.snapCount=60\n")
    environ = {"JVMFLAGS": f"-Dzookeeper.maxCnxns=9 @{options}"}
    config, _ = load(None, {}, environ)
    assert (config.checkpoint_txns, config.connections_max) == (60, 9)


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("java.env", 'export JVMFLAGS="-Xmx2g -Djute.maxbuffer=4000000 $JVMFLAGS"'),
        ("java.env", "#!/bin/sh\n# it's ours\nSERVER_JVMFLAGS='-Djute.maxbuffer=4000000'\n"),
        ("environment", 'ZOOCFGDIR=/etc/zookeeper/conf\nJAVA_OPTS="-Xmx2g -Djute.maxbuffer=4000000"\n'),
        ("zookeeper-env.sh", 'ZOO_LOG_DIR=/logs\nSERVER_JVMFLAGS="$SERVER_JVMFLAGS \\\n  -Djute.maxbuffer=4000000"'),
        ("java.env", 'JVMFLAGS=-Xmx2g\nJVMFLAGS+=" -Djute.maxbuffer=4000000"; export JVMFLAGS'),
        ("java.env", 'if true; then JVMFLAGS="-Djute.maxbuffer=4000000"; fi'),
        ("java.env", 'BUFFER=4000000\nexport SERVER_JVMFLAGS="${SERVER_JVMFLAGS:--Djute.maxbuffer=$BUFFER}"'),
        ("java.env", ': "${SERVER_JVMFLAGS:=-Djute.maxbuffer=4000000}"'),
    ],
)
def test_the_scripts_beside_the_zoo_cfg_are_read(tmp_path: Path, name: str, text: str) -> None:
    (tmp_path / "zoo.cfg").write_text(f"dataDir={tmp_path}\n")
    (tmp_path / name).write_text(text)
    config, warnings = load(tmp_path / "zoo.cfg", {}, {"JVMFLAGS": "-Djute.maxbuffer=1000"})
    assert (config.frame_bytes_max, warnings) == (4_000_000, [])


@pytest.mark.parametrize("variable", ["ZOO_CONF_DIR", "ZOOCFGDIR"])
def test_the_scripts_are_read_even_where_the_image_generates_the_zoo_cfg(tmp_path: Path, variable: str) -> None:
    (tmp_path / "java.env").write_text('export JVMFLAGS="-Djava.security.auth.login.config=$ZOOCFGDIR/jaas.conf"\n')
    config, warnings = load(None, {}, {**image_variables.PRESETS, variable: str(tmp_path)})
    assert (config.sasl_users_file, warnings) == (tmp_path / "jaas.conf", [])


def test_a_script_may_refer_to_other_variables(tmp_path: Path) -> None:
    (tmp_path / "zoo.cfg").write_text(f"dataDir={tmp_path}\n")
    option = "-Djava.security.auth.login.config"
    for written, meant in (
        ("$ZOOCFGDIR/jaas.conf", tmp_path / "jaas.conf"),
        ("${SECRETS}/jaas.conf", Path("/secrets/jaas.conf")),
        ("${ELSEWHERE:-/etc}/jaas.conf", Path("/etc/jaas.conf")),
        ("$PREFIX/etc/jaas.conf", Path("/etc/jaas.conf")),
    ):
        (tmp_path / "java.env").write_text(f'export JVMFLAGS="{option}={written} $JVMFLAGS"\n')
        config, warnings = load(tmp_path / "zoo.cfg", {}, {"SECRETS": "/secrets", "PREFIX": ""})
        assert (config.sasl_users_file, warnings) == (meant, [])
    (tmp_path / "java.env").write_text(f'JVMFLAGS="{option}=$NOWHERE/jaas.conf"\n')
    with pytest.raises(ConfigError, match=r"\$NOWHERE is not replaced here"):
        load(tmp_path / "zoo.cfg", {}, {})


@pytest.mark.parametrize(
    ("written", "meant"),
    [
        ("pa#ss", "pa#ss"),
        ('"pa#ss"', "pa#ss"),
        ('"pa\\$s"', "pa$s"),
        ("'pa;s' # it's mine", "pa;s"),
        ("pass;#x", "pass"),
    ],
)
def test_a_password_in_a_script_is_parsed_as_the_shell_does(tmp_path: Path, written: str, meant: str) -> None:
    (tmp_path / "zoo.cfg").write_text(f"dataDir={tmp_path}\n")
    text = f"# don't lose this\nJVMFLAGS=-Dzookeeper.ssl.keyStore.password={written}\n"
    (tmp_path / "java.env").write_text(text)
    assert load(tmp_path / "zoo.cfg", {}, {"s": "never"})[0].tls_key_password == meant


def test_a_file_that_zoocfg_names_must_exist(tmp_path: Path) -> None:
    environ = {"ZOOCFGDIR": str(tmp_path)}
    assert load(None, {}, environ)[0].client_port == 2181  # as in an image, which writes a zoo.cfg itself

    with pytest.raises(ConfigError, match=r"zk2\.cfg: no such file"):
        load(None, {}, {**environ, "ZOOCFG": "zk2.cfg"})


def test_a_zoocfg_without_a_directory_gets_a_warning(tmp_path: Path) -> None:
    environ = {"ZOOCFG": "zk2.cfg"}
    assert load(None, {}, environ) == (
        Config(),
        ["ZOOCFG=zk2.cfg is not read: ZOOCFGDIR does not say in which directory it is"],
    )
    (tmp_path / "zoo.cfg").write_text(f"dataDir={tmp_path}\n")
    assert load(tmp_path / "zoo.cfg", {}, environ)[1] == []


@pytest.mark.parametrize(
    ("directory", "name"), [("ZOO_CONF_DIR", ""), ("ZOOCFGDIR", ""), ("ZOOCFGDIR", "zk2.cfg"), ("", "/zk2.cfg")]
)
def test_the_file_is_read_that_zookeepers_scripts_would_find(tmp_path: Path, directory: str, name: str) -> None:
    (tmp_path / (name.strip("/") or "zoo.cfg")).write_text(f"dataDir={tmp_path}\nclientPort=2191\n")
    environ = {directory: str(tmp_path), "ZOOCFG": f"{tmp_path}{name}" if name.startswith("/") else name}
    assert load(None, {}, environ)[0].client_port == 2191


def test_the_jvm_options_that_java_reads_last_win() -> None:
    environ = {"JVMFLAGS": "-Djute.maxbuffer=3000000", "_JAVA_OPTIONS": "-Xmx1g -Djute.maxbuffer=4000000"}
    assert load(None, {}, environ) == (Config(frame_bytes_max=4_000_000), [])


def test_kafkas_properties_file_enables_kafkas_jvm_options(tmp_path: Path) -> None:
    environ = {"KAFKA_OPTS": "-Dzookeeper.skipACL=yes -Djava.security.auth.login.config=/etc/kafka/jaas.conf"}
    for name, users in (("zookeeper.properties", Path("/etc/kafka/jaas.conf")), ("zoo.cfg", None)):
        (tmp_path / name).write_text(f"dataDir={tmp_path}\n")
        config, _ = load(tmp_path / name, {}, environ)
        assert (config.sasl_users_file, config.skip_acl) == (users, users is not None)


@pytest.mark.parametrize("name", ["KAFKA_HEAP_OPTS", "KAFKA_JVM_PERFORMANCE_OPTS", "KAFKA_JMX_OPTS"])
def test_jvm_options_are_read_from_each_of_kafkas_variables(name: str) -> None:
    environ = {"ZOOKEEPER_CLIENT_PORT": "2181", name: "-Xmx1g -Dzookeeper.sessionRequireClientSASLAuth=true"}
    assert load(None, {}, environ)[0].require_sasl
    assert not load(None, {}, {**environ, "KAFKA_OPTS": "-Dzookeeper.sessionRequireClientSASLAuth=false"})[
        0
    ].require_sasl
