"""Loading the configuration of an ensemble member."""

import ssl
from pathlib import Path
from types import SimpleNamespace

import pytest

from zkstore.consensus import membership
from zkstore.consensus.settings import PeerSettings
from zkstore.errors import ConfigError
from zkstore.net.listeners import Encryption
from zkstore.net.peers.authentication import EnsembleSecret
from zkstore.net.tls.certificates import PEER_SETTING_NAMES
from zkstore.server.access import authentication
from zkstore.server.config.config import Config
from zkstore.server.config.ensemble_config import EnsembleConfig, build
from zkstore.server.config.ensemble_settings import EnsembleSettings
from zkstore.server.config.loading import load
from zkstore.server.config.myid import find_server_id
from zkstore.server.host import boot
from zkstore.server.service import replica_settings

THREE = ("server.1=zk1:2888:3888;2181", "server.2=zk2:2888:3888;2182", "server.3=zk3:2888:3888;2183")
SECRET = "0123456789abcdef"


def write_cfg(directory: Path, *lines: str, my_id: str | None = "2") -> Path:
    if my_id is not None:
        (directory / "myid").write_text(my_id, encoding="utf-8")
    path = directory / "zoo.cfg"
    path.write_text("\n".join((f"dataDir={directory}", *lines)) + "\n", encoding="utf-8")
    return path


def load_lines(directory: Path, *lines: str, my_id: str | None = "2") -> tuple[Config, list[str]]:
    return load(write_cfg(directory, *lines, my_id=my_id), {}, {})


def ensemble_of(directory: Path, *lines: str) -> EnsembleConfig:
    config, warnings = load_lines(directory, *lines)
    assert warnings == []
    assert config.ensemble is not None
    return config.ensemble


def refusal(directory: Path, *lines: str, my_id: str | None = "2") -> str:
    with pytest.raises(ConfigError) as caught:
        load_lines(directory, *lines, my_id=my_id)
    return str(caught.value).replace(str(directory), "")


def test_three_server_lines_make_a_member_of_an_ensemble(tmp_path: Path) -> None:
    config, warnings = load_lines(tmp_path, "initLimit=7", "syncLimit=3", "electionAlg=3", *THREE, my_id=" 2\n")

    assert warnings == []
    assert config.client_port == 2182
    assert config.ensemble == EnsembleConfig(2, membership.parse("\n".join(THREE)))
    assert (config.ensemble.settings.init_limit, config.ensemble.settings.sync_limit) == (7, 3)
    assert config.ensemble.me.addresses == (("zk2", 2888, 3888),)


def test_using_one_port_for_clients_and_peers_gets_a_warning(tmp_path: Path) -> None:
    lines = ("server.1=zk1:2888:3888", "server.2=zk2:2181:3888", "server.3=zk3:2888:3888")
    [warning] = load_lines(tmp_path, "clientPort=2181", *lines)[1]
    assert "server.2 uses port 2181 both for other servers and for clients" in warning
    assert load_lines(tmp_path, "clientPort=2181", *lines, my_id="1")[1] == []


def test_a_server_without_server_lines_is_standalone(tmp_path: Path) -> None:
    assert load_lines(tmp_path, "standaloneEnabled=false")[0].ensemble is None
    assert load_lines(tmp_path, THREE[0], my_id=None)[0].ensemble is None
    assert load_lines(tmp_path, THREE[0], "group.1=1", "weight.1=1")[0].ensemble is None


def test_one_server_line_makes_an_ensemble_if_standalone_mode_is_disabled(tmp_path: Path) -> None:
    ensemble = ensemble_of(tmp_path, "standaloneEnabled=false", THREE[1])

    assert ensemble.membership.voters == {2}


@pytest.mark.parametrize("is_enabled", [True, False])
def test_an_ensemble_may_shrink_to_one_member_if_standalone_mode_is_disabled(tmp_path: Path, is_enabled: bool) -> None:
    config, _ = load_lines(tmp_path, f"standaloneEnabled={str(is_enabled).lower()}", *THREE)

    assert replica_settings(config, authentication.load(config)).standalone_enabled is is_enabled


def test_groups_weights_and_observers_are_read(tmp_path: Path) -> None:
    ensemble = ensemble_of(
        tmp_path, *THREE, "server.4=zk4:2888:3888:observer", "group.1=1:2:3", "weight.1=0", "peerType=participant"
    )

    assert (ensemble.membership.voters, ensemble.membership.observers) == ({1, 2, 3}, {4})
    assert ensemble.membership.weights == ((1, 0), (2, 1), (3, 1))


def test_the_images_variables_set_the_members_and_the_server_id(tmp_path: Path) -> None:
    environ = {"ZOO_MY_ID": "3", "ZOO_SERVERS": " ".join(THREE), "ZOO_DATA_DIR": str(tmp_path), "ZOO_INIT_LIMIT": "4"}

    config, warnings = load(None, {}, environ)

    assert config.ensemble is not None
    assert (config.ensemble.server_id, config.ensemble.settings.init_limit, config.client_port) == (3, 4, 2183)
    assert warnings == []


def test_server_lines_come_from_one_source_and_flags_still_set_the_client_address(tmp_path: Path) -> None:
    path = write_cfg(tmp_path, *THREE)
    environ = {"ZOO_SERVERS": "server.8=old:2888:3888;2188 server.9=old:2889:3889;2189"}

    config, [warning] = load(path, {"client_port": "2200", "my_id": "2"}, environ)

    assert warning == f"ZOO_SERVERS: {path} names servers too, and overrides these"
    assert config.ensemble is not None
    assert config.ensemble.membership.voters == {1, 2, 3}
    assert config.client_port == 2200


def test_toml_tables_name_servers_too(tmp_path: Path) -> None:
    path = tmp_path / "zk.toml"
    lines = "\n".join(line.replace("=", '="', 1).partition(".")[2] + '"' for line in THREE)
    path.write_text(f'data_dir = "{tmp_path}"\nmy_id = 1\n[server]\n{lines}\n', encoding="utf-8")

    config, warnings = load(path, {}, {})

    assert config.ensemble is not None
    assert (config.ensemble.server_id, config.ensemble.membership.voters) == (1, {1, 2, 3})
    assert warnings == []


def test_members_may_be_in_a_dynamic_config_file_whose_version_is_ignored(tmp_path: Path) -> None:
    dynamic = tmp_path / "zoo.cfg.dynamic.100000000"
    dynamic.write_text("\n".join((*THREE, "version=100000000")), encoding="utf-8")

    config, _ = load_lines(tmp_path, f"dynamicConfigFile={dynamic}", "clientPort=2182")

    assert config.ensemble is not None
    assert (config.ensemble.membership.voters, config.ensemble.membership.version) == ({1, 2, 3}, 0)


@pytest.mark.parametrize(
    ("lines", "complaint"),
    [
        (THREE[:1], "dynamicConfigFile names a file of such lines; write this one into"),
        ((), "there is no server.7"),
    ],
)
def test_a_dynamic_config_file_must_fit_the_other_settings(
    tmp_path: Path, lines: tuple[str, ...], complaint: str
) -> None:
    (tmp_path / "dynamic").write_text("\n".join(THREE), encoding="utf-8")

    assert complaint in refusal(tmp_path, f"dynamicConfigFile={tmp_path}/dynamic", *lines, my_id="7")


def test_a_dynamic_config_file_may_contain_only_membership_lines(tmp_path: Path) -> None:
    (tmp_path / "dynamic").write_text("clientPort=2181", encoding="utf-8")
    assert refusal(tmp_path, f"dynamicConfigFile={tmp_path}/dynamic").startswith(
        "/dynamic:1: clientPort: only server.N"
    )

    (tmp_path / "dynamic").write_text("weight.1=1", encoding="utf-8")
    assert "/dynamic names no server" in refusal(tmp_path, f"dynamicConfigFile={tmp_path}/dynamic")
    assert "dynamicConfigFile=: give the path of a file" in refusal(tmp_path, "dynamicConfigFile=")
    assert "$CONF is not replaced here" in refusal(tmp_path, "dynamicConfigFile=$CONF/dynamic")


@pytest.mark.parametrize(
    ("lines", "complaint"),
    [
        ((*THREE, "server.3=zk4:2888:3888"), "/zoo.cfg:5: server.3: server.3 is given twice"),
        ((*THREE, "server.4=zk1:2888:3889"), "/zoo.cfg:5: server.4: server.1 and server.4 both use zk1:2888"),
        ((*THREE, f"server.{2**63}=zk4:2888:3888"), f"/zoo.cfg:5: server.{2**63}: 'server.{2**63}' needs a number"),
        (
            (*THREE, "server.4=0.0.0.0:2888:3888", "server.5=0.0.0.0:2888:3888"),
            "/zoo.cfg:6: server.5: server.4 and server.5 both use 0.0.0.0:2888",
        ),
        (
            ("server.1=127.0.0.1:2888:3888", "server.2=0.0.0.0:2888:3888"),
            "/zoo.cfg:3: server.2: server.1 and server.2 both use 127.0.0.1:2888",
        ),
        ((*THREE, "server.4=zk4:2888"), "/zoo.cfg:5: server.4: 'zk4:2888' does not name a server"),
        ((*THREE, "server.x=zk4:2888:3888"), "/zoo.cfg:5: server.x: a number must follow 'server.'"),
        (("server.x=zk4:2888:3888",), "/zoo.cfg:2: server.x: a number must follow 'server.'"),
        ((*THREE, "weight.1=2"), "/zoo.cfg: weights count in groups only"),
        ((*THREE, "group.1=1:2"), "/zoo.cfg: server 3 votes and is in no group"),
        (("server.1=a:1:2:observer", "server.2=b:1:2:observer"), "/zoo.cfg: no server votes"),
        ((*THREE, "initLimit=0"), "/zoo.cfg:5: initLimit=0: give a whole number from 1"),
        ((*THREE, "electionAlg=0"), "/zoo.cfg:5: electionAlg=0: zkstore has only one election algorithm"),
        ((*THREE, "quorum.auth.enableSasl=true"), "give zkstore.ensembleSecretFile or sslQuorum=true, too"),
        (
            (*THREE, "quorum.auth.enableSasl=false", "quorum.auth.serverRequireSasl=true"),
            "/zoo.cfg:6: quorum.auth.serverRequireSasl=true: zkstore servers use a secret or certificates",
        ),
        ((*THREE, "ssl.quorum.context.supplier.class=x"), "trusts into ssl.quorum.trustStore.location"),
        ((*THREE, "sslQuorum=true"), "sslQuorum and portUnification need ssl.quorum.keyStore.location"),
        ((*THREE, "portUnification=true", "ssl.quorum.keyStore.location=/a"), "need ssl.quorum.trustStore.location"),
        ((*THREE, "zkstore.ensembleSecret=short"), "/zoo.cfg:5: zkstore.ensembleSecret: give at least 16 characters"),
        ((*THREE, f"zkstore.ensembleSecret={SECRET},short"), "/zoo.cfg:5: zkstore.ensembleSecret: give at least"),
        (
            (*THREE, "zkstore.ensembleSecretFile=/nowhere"),
            "zkstore.ensembleSecretFile=/nowhere: cannot be read (No such",
        ),
        ((*THREE, "zkstore.ensembleSecretFile=/dev/null"), "ensembleSecretFile=/dev/null: write into it at least 16"),
        (
            (*THREE, "zkstore.ensembleSecretFile=/dev/null", f"zkstore.ensembleSecret={SECRET}"),
            "are both given; keep only the one",
        ),
        (
            (*THREE, "zkstore.ensembleSecretOptional=true"),
            "needs a secret: give zkstore.ensembleSecret",
        ),
        ((*THREE, "clientPort=2181"), "/zoo.cfg:5: clientPort=2181: /zoo.cfg:3: server.2 says 2182"),
    ],
)
def test_an_invalid_membership_is_reported_with_its_line(
    tmp_path: Path, lines: tuple[str, ...], complaint: str
) -> None:
    assert complaint in refusal(tmp_path, *lines)


def test_a_member_needs_a_server_id(tmp_path: Path) -> None:
    missing = refusal(tmp_path, *THREE, my_id=None)
    assert missing.startswith("/myid: no such file")
    assert "--my-id" in missing
    for text in ("two", "", "-1", str(2**63), "1 2", "٣", "\xb9"):
        assert "is not a server's number" in refusal(tmp_path, *THREE, my_id=text)
    assert refusal(tmp_path, *THREE, my_id="4") == (
        "/zoo.cfg: there is no server.4, but /myid gives that number; there are 1, 2, 3"
    )


@pytest.mark.parametrize("text", [" 2", "2\r\n", "02", "\n2\n", "2\n# the second", "2 # the second", '"2"'])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_file_myid_may_come_from_any_editor(tmp_path: Path, text: str, encoding: str) -> None:
    (tmp_path / "myid").write_bytes(text.encode(encoding))
    assert find_server_id(tmp_path, None, "") == 2


def test_a_member_accepts_requests_as_large_as_a_standalone_server_does(tmp_path: Path) -> None:
    config, warnings = load(write_cfg(tmp_path, *THREE, "jute.maxbuffer=52428800"), {}, {})
    assert (config.frame_bytes_max, warnings) == (50 << 20, [])


def test_a_member_must_not_use_the_data_of_another_one(tmp_path: Path) -> None:
    path = write_cfg(tmp_path, *THREE)

    with pytest.raises(ConfigError, match=r"ZKSTORE_MY_ID=3: .*belongs to server 2"):
        load(path, {}, {"ZKSTORE_MY_ID": "3"})

    assert load(path, {"my_id": "2"}, {"ZKSTORE_MY_ID": "3"})[0].ensemble is not None


def test_a_myid_file_without_read_permission_gets_advice(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(path: Path) -> bytes:
        raise PermissionError(13, "Permission denied", str(path))

    monkeypatch.setattr(Path, "read_bytes", refuse)
    with pytest.raises(
        ConfigError, match=r"myid: cannot be read \(Permission denied\); make it readable for this user$"
    ):
        find_server_id(tmp_path, None, "")


def test_a_file_myid_that_cannot_be_read_is_named(tmp_path: Path) -> None:
    (tmp_path / "myid").mkdir()

    assert refusal(tmp_path, *THREE, my_id=None).startswith("/myid: cannot be read (")


@pytest.mark.parametrize(
    ("lines", "warning"),
    [
        (THREE[:2], "zoo.cfg: two voters tolerate no failure; make it three"),
        ((*THREE, "server.4=zk4:2888:3888"), "zoo.cfg: 4 voters tolerate as few failures as 3 would, 1"),
        ((*THREE, "peerType=observer"), "peerType=observer: the line server.2 overrides it with participant"),
        ((*THREE, "leaderServes=no"), "leaderServes=no: the leader always serves clients"),
        ((*THREE, "ssl.quorum.trustStore.location=/ca"), "without sslQuorum=true nothing is encrypted"),
        ((*THREE, "localSessionsUpgradingEnabled=true"), "without localSessionsEnabled=true no session is local"),
    ],
)
def test_unsupported_ensemble_settings_get_a_warning(tmp_path: Path, lines: tuple[str, ...], warning: str) -> None:
    config, warnings = load_lines(tmp_path, *lines)

    assert config.ensemble is not None
    assert len(warnings) == 1
    assert warning in warnings[0]


def test_a_member_may_have_local_sessions(tmp_path: Path) -> None:
    config, warnings = load_lines(tmp_path, *THREE, "localSessionsEnabled=true", "localSessionsUpgradingEnabled=TRUE")
    assert warnings == []
    assert config.local_sessions and config.local_sessions_upgrading
    config, _ = load_lines(tmp_path, *THREE)
    assert not config.local_sessions and not config.local_sessions_upgrading


def test_peers_use_tls_when_it_is_enabled(tmp_path: Path) -> None:
    tls = (
        "ssl.quorum.keyStore.location=/tls/me.pem",
        "ssl.quorum.keyStore.password=secret",
        "ssl.quorum.trustStore.location=/tls/ca.pem",
        "ssl.quorum.protocol=TLSv1.3",
        "ssl.quorum.hostnameVerification=false",
        "ssl.quorum.clientAuth=need",
    )

    ensemble = ensemble_of(tmp_path, *THREE, "sslQuorum=true", *tls)
    assert (ensemble.encryption, ensemble.dials_tls) == (Encryption.TLS, True)
    assert ensemble.tls is not None
    assert ensemble.tls.files == [Path("/tls/me.pem"), Path("/tls/ca.pem")]
    assert (ensemble.tls.versions, ensemble.tls.checks_names) == ({ssl.TLSVersion.TLSv1_3}, False)
    assert ensemble.tls.names is PEER_SETTING_NAMES
    assert "secret" not in repr(ensemble)

    changing = ensemble_of(tmp_path, *THREE, "portUnification=true", *tls[:3])
    assert (changing.encryption, changing.dials_tls) == (Encryption.EITHER, False)
    assert changing.tls is not None
    assert changing.tls.checks_names


def test_the_peer_port_binds_to_the_own_lines_host_or_to_all_interfaces(tmp_path: Path) -> None:
    lines = (*THREE[:2], "server.3=a:2888:3888|b:2888:3889")

    here = ensemble_of(tmp_path, *lines)
    everywhere = ensemble_of(tmp_path, *lines, "quorumListenOnAllIPs=true")

    assert here.listen_addresses(here.me) == [("zk2", 2888)]
    assert here.listen_addresses(here.membership.by_id[3]) == [("a", 2888), ("b", 2888)]
    assert everywhere.listen_addresses(everywhere.membership.by_id[3]) == [("0.0.0.0", 2888)]


def test_the_ensemble_s_secret_comes_from_a_line_a_variable_or_a_file(tmp_path: Path) -> None:
    file = tmp_path / "secret"
    file.write_text(f"{SECRET}\n{SECRET[::-1]}\n", encoding="utf-8")
    environ = {"ZKSTORE_ENSEMBLE_SECRET": SECRET, "ZKSTORE_ENSEMBLE_SECRET_OPTIONAL": "true"}

    in_line = ensemble_of(tmp_path, *THREE, f"zkstore.ensembleSecret={SECRET}")
    in_file = ensemble_of(tmp_path, *THREE, f"zkstore.ensembleSecretFile={file}")
    in_variable = load(write_cfg(tmp_path, *THREE), {}, environ)[0].ensemble

    assert in_line.secret == EnsembleSecret((SECRET,))
    assert in_file.secret == EnsembleSecret((SECRET, SECRET[::-1]))
    assert in_variable is not None
    assert in_variable.secret == EnsembleSecret((SECRET,), is_optional=True)
    assert SECRET not in f"{in_line}{in_line.secret}"
    assert ensemble_of(tmp_path, *THREE).secret is None


@pytest.mark.parametrize("name", ["saslLoginContext", "loginContext"])
def test_the_names_of_the_peers_jaas_sections_are_ignored(tmp_path: Path, name: str) -> None:
    lines = (f"quorum.auth.learner.{name}=QuorumLearner", f"quorum.auth.server.{name}=QuorumServer")
    assert ensemble_of(tmp_path, *THREE, *lines) == ensemble_of(tmp_path, *THREE)


def test_a_secret_satisfies_the_requirement_for_peer_authentication(tmp_path: Path) -> None:
    lines = ("quorum.auth.enableSasl=true", "quorum.auth.serverRequireSasl=true", "quorum.auth.learnerRequireSasl=true")
    secret = f"zkstore.ensembleSecret={'s' * 20}"
    config, warnings = load(write_cfg(tmp_path, *THREE, *lines, secret), {}, {})
    assert config.ensemble is not None and config.ensemble.authenticates_peers
    assert warnings == []
    with pytest.raises(ConfigError, match="servers use a secret"):
        load(write_cfg(tmp_path, *THREE, *lines, secret, "zkstore.ensembleSecretOptional=true"), {}, {})


def test_every_setting_reaches_the_peers_field_of_its_name_even_if_it_is_new() -> None:
    settings = EnsembleSettings()
    names = [name for name in PeerSettings._fields if hasattr(settings, name)]
    values = {name: object() for name in (*names, "founding_ticks")}
    vars(settings).update(values)
    ensemble = build(membership.parse("\n".join(THREE)), 1, settings)
    reached = boot._configured(Config(), ensemble, SimpleNamespace(log=None)).settings
    assert {name: getattr(reached, name) for name in values} == values
