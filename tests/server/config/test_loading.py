"""Loading a server's configuration from files, variables and flags."""

from dataclasses import replace
from pathlib import Path

import pytest

from zkstore import limits
from zkstore.errors import ConfigError
from zkstore.protocol.keeper import Feature
from zkstore.replica.connection_throttle import TokenBucket
from zkstore.replica.settings import ReplicaSettings
from zkstore.server.access import authentication
from zkstore.server.config.config import Config
from zkstore.server.config.loading import load
from zkstore.server.config.settings import ENSEMBLE_FIELDS, SETTINGS
from zkstore.server.service import replica_settings
from zkstore.settings.core import CoreSettings
from zkstore.settings.declaration import settings_of, values_for


def zoo_cfg(directory: Path, *lines: str, name: str = "zoo.cfg") -> Path:
    path = directory / name
    path.write_text("\n".join(lines) + "\n", encoding="utf-8")
    return path


def load_lines(directory: Path, *lines: str) -> tuple[Config, list[str]]:
    return load(zoo_cfg(directory, "dataDir=/srv/zk", *lines), {}, {})


def refusal(directory: Path, *lines: str) -> str:
    with pytest.raises(ConfigError) as caught:
        load_lines(directory, *lines)
    return str(caught.value).replace(str(directory), "")


def test_without_settings_the_defaults_apply() -> None:
    assert load(None, {}, {}) == (Config(), [])
    assert Config().data_dir == Path("data")
    assert (Config().session_timeout_ms_min, Config().session_timeout_ms_max) == (4_000, 40_000)


def test_every_field_is_a_setting_except_the_derived_ones() -> None:
    derived = {"ensemble", "admin_quorum_tls", "admin_tls_protocols", "admin_tls_ciphers"}
    assert set(Config.__dataclass_fields__) == {setting.field for setting in SETTINGS} - ENSEMBLE_FIELDS | derived


def test_no_two_settings_share_a_name() -> None:
    names = [name for setting in SETTINGS for name in {setting.field, setting.key}]
    assert len(names) == len(set(names))


def test_a_typical_zoo_cfg_loads_without_warnings(tmp_path: Path) -> None:
    config, warnings = load_lines(
        tmp_path,
        "dataLogDir=/log",
        "clientPort=2182",
        "clientPortAddress=127.0.0.1",
        "clientPortListenBacklog=100",
        "tickTime=3000",
        "initLimit=10",
        "syncLimit=5",
        "maxClientCnxns=0",
        "maxCnxns=500",
        "maxSessionTimeout=-1",
        "autopurge.snapRetainCount=5",
        "autopurge.purgeInterval=0",
        "electionAlg=3",
        "preAllocSize=65536",
        "forceSync=yes",
        "serverCnxnFactory=org.apache.zookeeper.server.NIOServerCnxnFactory",
        "metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider",
        "admin.serverPort=8081",
        "zookeeper.snapCount=5000",
        "jute.maxbuffer=0x1fffff",
        "4lw.commands.whitelist=stat, ruok , *",
    )

    assert warnings == []
    assert config == Config(
        data_dir=Path("/srv/zk"),
        data_log_dir=Path("/log"),
        client_port=2182,
        client_host="127.0.0.1",
        secure_client_host="0.0.0.0",
        metrics_host="0.0.0.0",
        listen_backlog=100,
        tick_ms=3_000,
        session_timeout_ms_min=6_000,
        session_timeout_ms_max=60_000,
        connections_per_address_max=0,
        connections_max=500,
        snapshots_kept=5,
        checkpoint_txns=5_000,
        frame_bytes_max=0x1FFFFF,
        four_letter_words=frozenset({"srvr", "stat", "ruok", "*"}),
        admin_port=8081,
        metrics_enabled=True,
    )


def test_a_negative_connection_limit_means_no_limit(tmp_path: Path) -> None:
    config, _ = load_lines(tmp_path, "maxClientCnxns=-1", "maxCnxns=-1")

    assert (config.connections_per_address_max, config.connections_max) == (0, 0)


def test_flags_win_over_variables_over_the_file_over_the_images_variables(tmp_path: Path) -> None:
    path = zoo_cfg(tmp_path, "dataDir=/file", "tickTime=1000", "maxClientCnxns=1", "clientPort=1")
    image = {"ZOO_DATA_DIR": "/image", "ZOO_TICK_TIME": "2000", "ZOO_MAX_CLIENT_CNXNS": "2"}
    own = {"ZKSTORE_DATA_DIR": "/own", "ZKSTORE_TICK_MS": "3000"}

    config, warnings = load(path, {"data_dir": "/flag"}, {**image, **own, "ZOO_MAX_CNXNS": "7"})

    assert [line.replace(str(path), "zoo.cfg") for line in warnings] == [
        "ZOO_DATA_DIR=/image: zoo.cfg:1: dataDir=/file overrides it",
        "ZOO_MAX_CLIENT_CNXNS=2: zoo.cfg:3: maxClientCnxns=1 overrides it",
    ]
    assert config.data_dir == Path("/flag")
    assert (config.tick_ms, config.connections_per_address_max, config.client_port) == (3_000, 1, 1)
    assert config.connections_max == 7


def test_the_container_images_variables_are_understood() -> None:
    config, warnings = load(
        None,
        {},
        {
            "ZOO_MY_ID": "1",
            "ZOO_SERVERS": "server.1=localhost:2888:3888;2185",
            "ZOO_DATA_LOG_DIR": "/datalog",
            "ZOO_AUTOPURGE_PURGEINTERVAL": "0",
            "ZOO_STANDALONE_ENABLED": "false",
            "ZOO_4LW_COMMANDS_WHITELIST": "ruok",
            "ZOO_TICK_TIME": "",
            "ZOO_CFG_EXTRA": "maxCnxns=7 readonlymode.enabled=true localSessionsEnabled=true",
        },
    )

    assert warnings == []
    assert (config.client_port, config.connections_max, config.tick_ms) == (2185, 7, limits.TICK_MS)
    assert config.data_log_dir == Path("/datalog")
    assert config.four_letter_words == {"srvr", "ruok", "isro"}


def test_the_images_config_directory_is_used_when_no_file_is_named(tmp_path: Path) -> None:
    in_image = Config(client_host="0.0.0.0", secure_client_host="0.0.0.0", metrics_host="0.0.0.0")
    assert load(None, {}, {"ZOO_CONF_DIR": str(tmp_path)}) == (in_image, [])

    zoo_cfg(tmp_path, "dataDir=/srv", "clientPort=2190")

    config, _ = load(None, {}, {"ZOO_CONF_DIR": str(tmp_path)})
    assert config.client_port == 2190


def test_toml_takes_either_name_and_its_own_types(tmp_path: Path) -> None:
    path = zoo_cfg(
        tmp_path,
        'data_dir = "/srv/zk"',
        "client_port = 0",
        "autopurge.snapRetainCount = 4",
        "extended_types = false",
        'four_letter_words = ["ruok", "mntr"]',
        'history_bytes_max = "2G"',
        "[zkstore]",
        'memoryBytesMax = "512 MiB"',
        name="zkstore.toml",
    )

    config, warnings = load(path, {}, {})

    assert warnings == []
    assert (config.client_port, config.snapshots_kept, config.extended_types) == (0, 4, False)
    assert (config.history_bytes_max, config.memory_bytes_max) == (2 << 30, 512 << 20)
    assert config.four_letter_words == {"srvr", "ruok", "mntr"}


@pytest.mark.parametrize(
    ("line", "complaint"),
    [
        ("tickTime=fast", "tickTime=fast: give a whole number from 1 to 2147483647"),
        ("tickTime=0", "tickTime=0: give a whole number from 1 to 2147483647"),
        ("tickTime=-5", "tickTime=-5: give a whole number from 1 to 2147483647"),
        ("clientPort=65536", "clientPort=65536: give a whole number from 0 to 65535"),
        ("clientPort=", "clientPort=: give a whole number from 0 to 65535"),
        ("clientPort=1_0", "clientPort=1_0: give a whole number from 0 to 65535"),
        (
            "minSessionTimeout=2x",
            "minSessionTimeout=2x: give a whole number from 1 to 2147483647, or -1 for the default",
        ),
        ("extendedTypesEnabled=maybe", "extendedTypesEnabled=maybe: give true or false"),
        ("skipACL=maybe", "skipACL=maybe: give yes or no"),
        ("clientPortAddress=a b", "clientPortAddress=a b: give a host name or an address"),
        ("zkstore.historyBytesMax=0", "zkstore.historyBytesMax=0: give a number of bytes above 0"),
        ("zkstore.historyBytesMax=1,5G", "zkstore.historyBytesMax=1,5G: give a number of bytes above 0"),
        ("zkstore.logLevel=loud", "zkstore.logLevel=loud: give debug, info, warning or error"),
        ("jute.maxbuffer=2147483648", "jute.maxbuffer=2147483648: give a whole number from 64 to 1073741824"),
        (
            "dataLogDir=",
            "dataLogDir=: give the path of a directory; leave the setting out only if the server has never had one",
        ),
        (
            "connection_throttle_drop_increase=1.1",
            "connection_throttle_drop_increase=1.1: give a number from 0 to 1, such as 0.02",
        ),
        ("connection_throttle_decrease_ratio=", "connection_throttle_decrease_ratio=: give a number from 0 to 1"),
        ("request_throttle_max_requests=many", "request_throttle_max_requests=many: give a whole number from 0"),
    ],
)
def test_an_invalid_value_is_reported_with_its_location_and_the_valid_values(
    tmp_path: Path, line: str, complaint: str
) -> None:
    assert refusal(tmp_path, line).startswith(f"/zoo.cfg:2: {complaint}")


def test_an_error_in_a_flag_or_a_variable_names_it() -> None:
    with pytest.raises(ConfigError, match=r"^--client-port=x: give a whole number"):
        load(None, {"client_port": "x"}, {})
    with pytest.raises(ConfigError, match=r"^ZKSTORE_CLIENT_PORT=x: give a whole number"):
        load(None, {}, {"ZKSTORE_CLIENT_PORT": "x"})
    with pytest.raises(ConfigError, match=r"^ZOO_CFG_EXTRA: snapCount=x: give a whole number"):
        load(None, {}, {"ZOO_CFG_EXTRA": "snapCount=x"})
    with pytest.raises(ConfigError, match=r"^ZOO_CFG_EXTRA: debug is not a setting"):
        load(None, {}, {"ZOO_CFG_EXTRA": "debug"})


def test_a_zoo_cfg_without_a_tick_gets_apaches_default(tmp_path: Path) -> None:
    config, warnings = load(zoo_cfg(tmp_path, "dataDir=/srv/zk", name="zookeeper.properties"), {}, {})
    assert (config.tick_ms, config.session_timeout_ms_min, config.session_timeout_ms_max) == (3_000, 6_000, 60_000)
    assert load(None, {}, {"ZOOKEEPER_CLIENT_PORT": "2181"})[0].tick_ms == 3_000
    assert load(zoo_cfg(tmp_path, 'data_dir = "/srv/zk"', name="zk.toml"), {}, {})[0].tick_ms == 2_000
    assert load(tmp_path / "zookeeper.properties", {}, {"ZKSTORE_TICK_MS": "500"})[0].tick_ms == 500
    assert warnings == []


def test_invalid_session_timeout_bounds_are_refused(tmp_path: Path) -> None:
    assert "shortest session timeout (9000 ms) is above the longest (8000 ms)" in refusal(
        tmp_path, "minSessionTimeout=9000", "maxSessionTimeout=8000"
    )
    assert "shortest session timeout (6000 ms) is above the longest (50 ms)" in refusal(
        tmp_path, "maxSessionTimeout=50"
    )
    assert "too long for clients" in refusal(tmp_path, "tickTime=2000000000")


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("ssl.crl=true", "list revoked certificates in zkstore.tlsCrlFile"),
        ("ssl.ocsp=true", "list revoked certificates in zkstore.tlsCrlFile"),
        ("ssl.clientHostnameVerification=true", "first keep other hosts out with a firewall"),
        ("ssl.authProvider=mine", "always the subject of its certificate"),
        ("ssl.context.supplier.class=org.example.Supplier", "trusts into ssl.trustStore.location"),
        ("ssl.pinnedCertificates=zk.pem", "it may be meant to protect"),
        ("X509AuthenticationProvider.clientCertIdType=SAN", "always the subject of its certificate"),
        ("peerType=observer", "is standalone"),
        ("server.1=a:2888:3888:observer;2181", "must be a participant"),
        ("server.1=a", "give host:peerPort:electionPort[:role];[clientHost:]clientPort"),
        ("server.1=a:2888:2888", "give two different ones"),
        ("server.1=a:2888:3888;x:y", "give host:peerPort:electionPort[:role];[clientHost:]clientPort"),
        ("server.1=a:2888:3888;2181;x:y", "give host:peerPort:electionPort[:role];[clientHost:]clientPort"),
    ],
)
def test_settings_that_are_unsafe_to_ignore_are_refused(tmp_path: Path, line: str, reason: str) -> None:
    complaint = refusal(tmp_path, line)

    assert complaint.startswith("/zoo.cfg:2: ")
    assert reason in complaint


def test_settings_that_match_the_built_in_behaviour_are_accepted(tmp_path: Path) -> None:
    _, warnings = load_lines(
        tmp_path,
        "client.portUnification=false",
        "sessionRequireClientSASLAuth=false",
        "enforce.auth.enabled=False",
        "peerType=participant",
        "audit.enable=false",
        "ssl.quorum.clientAuth=need",
    )

    assert warnings == []


def test_passwords_and_digests_stay_out_of_messages(tmp_path: Path) -> None:
    config, warnings = load_lines(
        tmp_path, "ssl.keyStore.password=hunter2", "SASLAuthenticationProvider.superPassword=hunter2"
    )
    assert "hunter2" not in f"{config!r} {warnings}"
    assert "hunter2" not in refusal(tmp_path, "DigestAuthenticationProvider.superDigest=hunter2")
    assert "hunter2" not in refusal(tmp_path, "zookeeper.DigestAuthenticationProvider.superDigest=hunter2")

    config, _ = load_lines(tmp_path, "DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU=")

    assert config.super_digest == "super:D/InIHSb7yEEbrWz8b9l71RjZJU="
    assert "D/InIHSb7y" not in repr(config)


def test_the_only_server_line_says_where_to_listen(tmp_path: Path) -> None:
    for client, host, port in [
        (";2185", "0.0.0.0", 2185),
        (";127.0.0.1:2186", "127.0.0.1", 2186),
        (";[::1]:2187", "::1", 2187),
        ("", "0.0.0.0", 2181),
    ]:
        config, warnings = load_lines(tmp_path, f"server.3=[fd00::1]:2888:3888:participant{client}")
        assert (config.client_host, config.client_port, warnings) == (host, port, [])


def test_a_server_line_must_not_contradict_the_client_port(tmp_path: Path) -> None:
    assert load_lines(tmp_path, "clientPort=2185", "server.1=a:2888:3888;2185")[0].client_port == 2185
    for stated in ("clientPort=2184", "client_port=2184", "clientPortAddress=127.0.0.1"):
        assert f"{stated}: " in refusal(tmp_path, stated, "server.1=a:2888:3888;0.0.0.0:2185")


@pytest.mark.parametrize("stated", ["::1", "[::1]", "0:0:0:0:0:0:0:1", "::"])
def test_a_server_line_may_write_the_same_address_in_another_way(tmp_path: Path, stated: str) -> None:
    config, _ = load_lines(tmp_path, f"clientPortAddress={stated}", "server.1=a:2888:3888;[::1]:2185")
    assert (config.client_host, config.client_port) == ("::1", 2185)


def test_a_server_line_without_a_client_host_keeps_the_configured_address(tmp_path: Path) -> None:
    config, _ = load_lines(tmp_path, "clientPortAddress=127.0.0.1", "server.1=a:2888:3888;2185")

    assert (config.client_host, config.client_port) == ("127.0.0.1", 2185)


def test_an_unknown_setting_gets_a_warning_with_a_suggestion(tmp_path: Path) -> None:
    path = zoo_cfg(tmp_path, "dataDir=/srv", "tikTime=2000", "snapCuont=5", "whatever=1")

    _, warnings = load(path, {}, {"ZKSTORE_CLIENTPORT": "2181"})

    assert [line.replace(str(tmp_path), "") for line in warnings] == [
        "/zoo.cfg:2: tikTime: unknown setting, ignored; did you mean tickTime?",
        "/zoo.cfg:3: snapCuont: unknown setting, ignored; did you mean snapCount?",
        "/zoo.cfg:4: whatever: unknown setting, ignored",
        "ZKSTORE_CLIENTPORT: unknown setting, ignored; did you mean ZKSTORE_CLIENT_PORT?",
    ]


def test_a_standalone_server_warns_that_it_has_no_local_sessions(tmp_path: Path) -> None:
    config, warnings = load_lines(tmp_path, "localSessionsEnabled=true", "localSessionsUpgradingEnabled=true")
    assert config.local_sessions and config.local_sessions_upgrading
    assert len(warnings) == 1
    assert "localSessionsEnabled=true: a standalone server has no local sessions" in warnings[0]


def test_throttling_is_configured_by_zookeepers_keys(tmp_path: Path) -> None:
    config, warnings = load_lines(
        tmp_path,
        "connection_throttle_tokens=10",
        "connection_throttle_fill_time=100",
        "connection_throttle_fill_count=2",
        "connection_throttle_freeze_time=50",
        "connection_throttle_drop_increase=0.1",
        "connection_throttle_drop_decrease=.01",
        "connection_throttle_decrease_ratio=1",
        "connection_throttle_weight_enabled=true",
        "connection_throttle_global_session_weight=5",
        "connection_throttle_renew_session_weight=4",
        "connection_throttle_local_session_weight=1",
        "zookeeper.request_throttle_max_requests=20000",
        "request_throttle_stall_time=100",
        "request_throttle_drop_stale=true",
        "request_stale_latency_check=true",
        "request_stale_connection_check=true",
        "request_throttler.shutdownTimeout=10000",
        "throttled_op_wait_time=3000",
    )
    assert warnings == []
    given = of_replica(config)
    assert (given.requests_max, given.request_wait_ms_max) == (20_000, 3_000)
    assert given.drop_stale_requests and given.check_request_age
    blue = (config.throttle_freeze_ms, config.throttle_drop_increase, config.throttle_drop_decrease)
    assert (*blue, config.throttle_decrease_ratio) == (50, 0.1, 0.01, 1.0)
    bucket = TokenBucket(replace(given, throttle_freeze_ms=None))
    assert [bucket.take(0, is_renewed=True) for _ in range(13)] == [True] * 12 + [False]
    bucket = TokenBucket(replace(given, throttle_freeze_ms=None))
    assert [bucket.take(0, is_local=True) for _ in range(51)] == [True] * 50 + [False]


def of_replica(config: Config) -> ReplicaSettings:
    return replica_settings(config, authentication.load(config))


def test_by_default_nothing_is_throttled_and_sessions_have_no_weights() -> None:
    usual = of_replica(Config())
    assert not (usual.requests_max or usual.throttle_tokens or usual.check_request_age)
    bucket = TokenBucket(of_replica(Config(throttle_tokens=1)))
    assert [bucket.take(0), bucket.take(0)] == [True, False]
    assert TokenBucket(of_replica(Config(throttle_tokens=1, throttle_freeze_ms=0))).take(0)


def test_every_core_setting_reaches_the_replica() -> None:
    values = {each.field: object() for each in settings_of(CoreSettings)}
    assert values_for(ReplicaSettings, Config(**values)) == values


def test_unsupported_settings_that_users_would_miss_get_a_warning(tmp_path: Path) -> None:
    _, warnings = load_lines(
        tmp_path,
        "forceSync=no",
        "audit.enable=true",
        "authProvider.1=org.example.Provider",
        "request_stale_connection_check=false",
        "skipACL=yes",
        "throttled_op_wait_time=5",
        "sessionRequireClientSASLAuth=true",
        "requireClientAuthScheme=sasl",
        "autopurge.purgeInterval=24",
    )

    assert [line.replace(str(tmp_path), "") for line in warnings] == [
        "/zoo.cfg:2: forceSync=no: zkstore always syncs a write to disk before it answers the client",
        "/zoo.cfg:4: authProvider.1=org.example.Provider: zkstore cannot load this class;"
        " it supports only the login schemes ip, digest, x509, sasl and ensemble",
        "/zoo.cfg:5: request_stale_connection_check=false: when a connection closes,"
        " zkstore always drops that connection's waiting requests",
        "/zoo.cfg:9: requireClientAuthScheme=sasl: it has no effect, so clients can connect without a login;"
        " to require a SASL login, set sessionRequireClientSASLAuth=true",
        "/zoo.cfg:10: autopurge.purgeInterval=24: zkstore deletes old logs and snapshots when they exceed a size limit"
        " (zkstore.historyBytesMax), not on a schedule",
        "/zoo.cfg:7: throttled_op_wait_time: without request_throttle_max_requests no request waits",
        "/zoo.cfg:8: sessionRequireClientSASLAuth=true: without java.security.auth.login.config nobody can log in, and"
        " every request is refused",
        "/zoo.cfg:6: skipACL=yes: ACLs are not checked",
    ]


def test_a_file_without_a_data_directory_gets_the_default_and_a_warning(tmp_path: Path) -> None:
    config, [warning] = load(zoo_cfg(tmp_path, "clientPort=2181"), {}, {})

    assert config.data_dir == Path("data")
    assert "no dataDir; using " in warning


def test_an_unreadable_file_gives_a_clear_error(tmp_path: Path) -> None:
    (tmp_path / "latin.cfg").write_bytes(b"dataDir=/srv/\xe9")
    (tmp_path / "broken.toml").write_text("tick_ms = \n")
    (tmp_path / "odd.toml").write_text("tick_ms = 1.5")
    (tmp_path / "list.toml").write_text("data_dir = 'data'\ntick_ms = [2000]")
    for name, complaint in [
        ("missing.cfg", "no such file"),
        ("", "a directory, not a file"),
        ("latin.cfg", "latin.cfg:1: dataDir: this is not UTF-8"),
        ("latin.cfg/zoo.cfg", "cannot be read (Not a directory)"),
        ("broken.toml", "not TOML: Invalid value (at line 1"),
        ("odd.toml", "odd.toml:1: tick_ms=1.5: give a whole number"),
        ("list.toml", "list.toml:2: tick_ms: give a string, a number"),
    ]:
        with pytest.raises(ConfigError) as caught:
            load(tmp_path / name, {}, {})
        assert complaint in str(caught.value)
        assert str(tmp_path) in str(caught.value)


def test_keepers_features_are_switched_off_by_name(tmp_path: Path) -> None:
    config, _ = load_lines(tmp_path, "zkstore.keeperFeaturesOff=multi_read, TRY_REMOVE")
    assert config.keeper_features_off == {Feature.MULTI_READ, Feature.TRY_REMOVE}
    assert load_lines(tmp_path, "zkstore.keeperFeaturesOff=*")[0].keeper_features_off == set(Feature)
    assert "filtered_list, multi_read" in refusal(tmp_path, "zkstore.keeperFeaturesOff=multiread")
