"""Settings about TLS, SASL and identities, as people write them."""

import ssl
from pathlib import Path

import pytest

from zkstore.errors import ConfigError
from zkstore.net.listeners import ClientAuth
from zkstore.server.config.config import Config
from zkstore.server.config.loading import load

TLS_1_2, TLS_1_3 = ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3
PROVIDERS = "org.apache.zookeeper.server.auth"


def load_lines(directory: Path, *lines: str) -> tuple[Config, list[str]]:
    path = directory / "zoo.cfg"
    path.write_text("\n".join(["dataDir=/srv/zk", *lines, ""]), encoding="utf-8")
    return load(path, {}, {})


def test_a_typical_zoo_cfg_with_tls_and_sasl_is_accepted_without_a_warning(tmp_path: Path) -> None:
    config, warnings = load_lines(
        tmp_path,
        "clientPort=2181",
        "secureClientPort=2281",
        "secureClientPortAddress=127.0.0.1",
        "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory",
        "ssl.keyStore.location=/tls/server.pem",
        "ssl.keyStore.password=hunter2",
        "ssl.keyStore.type=PEM",
        "zookeeper.ssl.trustStore.location=/tls/ca.pem",
        "ssl.trustStore.password=hunter3",
        "ssl.clientAuth=WANT",
        "ssl.enabledProtocols=TLSv1.3",
        "ssl.ciphersuites=TLS_AES_256_GCM_SHA384, TLS_AES_128_GCM_SHA256",
        "ssl.crl=false",
        "ssl.hostnameVerification=true",
        "client.certReload=true",
        f"authProvider.1={PROVIDERS}.SASLAuthenticationProvider",
        f"authProvider.x509={PROVIDERS}.X509AuthenticationProvider",
        "X509AuthenticationProvider.superUser=CN=admin,O=zk",
        "superUser=alice",
        "superUser.2=bob",
        "java.security.auth.login.config=/tls/jaas.conf",
        "allowSaslFailedClients=true",
        "jaasLoginRenew=3600000",
        "enforce.auth.enabled=true",
        "enforce.auth.schemes=x509, sasl",
    )

    assert warnings == []
    assert (config.client_port, config.secure_client_port, config.secure_client_host) == (2181, 2281, "127.0.0.1")
    assert config.speaks_tls
    assert config.tls_certificate_file == Path("/tls/server.pem")
    assert config.tls_ca_file == Path("/tls/ca.pem")
    assert (config.tls_key_password, config.tls_client_auth) == ("hunter2", ClientAuth.WANT)
    assert config.tls_protocols == {TLS_1_3}
    assert config.tls_ciphers == ("TLS_AES_256_GCM_SHA384", "TLS_AES_128_GCM_SHA256")
    assert config.auth_providers == {"sasl", "x509"}
    assert config.x509_super_user == "CN=admin,O=zk"
    assert config.sasl_super_users == {"alice", "bob"}
    assert (config.sasl_users_file, config.allow_sasl_failed) == (Path("/tls/jaas.conf"), True)
    assert (config.enforce_auth, config.enforce_auth_schemes) == (True, {"x509", "sasl"})
    assert "hunter" not in repr(config)


@pytest.mark.parametrize("prefix", ["ssl", "ssl.quorum", "metricsProvider.ssl"])
@pytest.mark.parametrize("store", ["keyStore", "trustStore"])
def test_a_store_of_a_kind_that_is_not_read_is_refused_by_its_kind(tmp_path: Path, prefix: str, store: str) -> None:
    ensemble = ["zkstore.myId=1", *(f"server.{number}=zk{number}:2888:3888" for number in (1, 2, 3))]
    reason = "zkstore reads key stores and trust stores only in PEM, PKCS12 or JKS;"
    with pytest.raises(ConfigError, match=rf"{prefix}.{store}.type: {reason}"):
        load_lines(tmp_path, f"{prefix}.{store}.type=BCFKS", *ensemble)
    load_lines(tmp_path, f"{prefix}.{store}.type=PKCS12", *ensemble)
    with pytest.raises(ConfigError, match=r"location=/tls/fips\.bcfks: give a store in PEM, PKCS12 or JKS"):
        load_lines(tmp_path, f"{prefix}.{store}.location=/tls/fips.bcfks", *ensemble)


def test_what_a_template_leaves_empty_opens_nothing(tmp_path: Path) -> None:
    config, warnings = load_lines(
        tmp_path,
        "secureClientPort=2281",
        "ssl.clientAuth=",
        "ssl.keyStore.passwordPath=",
        "ssl.trustStore.passwordPath=",
        "DigestAuthenticationProvider.superDigest=",
    )
    assert (config.tls_client_auth, config.tls_key_password_file, config.super_digest) == (ClientAuth.NEED, None, None)
    assert len(warnings) == 4 and all("the value is empty, so the default applies" in warning for warning in warnings)


def test_providers_go_by_their_schemes_too(tmp_path: Path) -> None:
    assert load_lines(tmp_path, "auth_providers=sasl, x509")[0].auth_providers == {"sasl", "x509"}


def test_an_ensemble_may_have_names(tmp_path: Path) -> None:
    provider = f"authProvider.1={PROVIDERS}.EnsembleAuthenticationProvider"
    config, _ = load_lines(tmp_path, provider, "ensembleAuthName= east,main ")
    assert (config.auth_providers, config.ensemble_names) == ({"ensemble"}, {"east", "main"})


def test_digests_may_be_made_otherwise_or_not_at_all(tmp_path: Path) -> None:
    digest = "super:AdTSPtJYC1bEo1Z0UG5z1VXkw2AEUReEjF0RV0jap6VKcDva8ZPEO/WxrOy888alfiJyM5cm5BKhrI4X/YFcTg=="
    config, _ = load_lines(
        tmp_path,
        "DigestAuthenticationProvider.digestAlg=SHA3-512",
        f"DigestAuthenticationProvider.superDigest={digest}",
    )
    assert (config.digest_algorithm, config.super_digest) == ("sha3_512", digest)

    config, _ = load_lines(tmp_path, "DigestAuthenticationProvider.enabled=false")
    assert not config.digest_enabled


def test_a_server_that_is_only_told_of_a_secure_port_has_no_plain_one(tmp_path: Path) -> None:
    assert load_lines(tmp_path, "secureClientPort=2281")[0].client_port is None
    assert load_lines(tmp_path, "server.1=a:2888:3888;;2281")[0].client_port is None
    assert load_lines(tmp_path)[0].client_port == 2181


def test_a_server_line_may_name_a_secure_port(tmp_path: Path) -> None:
    config, _ = load_lines(tmp_path, "server.1=a:2888:3888;2181;127.0.0.1:2281")

    assert (config.client_port, config.secure_client_host, config.secure_client_port) == (2181, "127.0.0.1", 2281)


@pytest.mark.parametrize(
    ("lines", "versions"),
    [
        ([], {TLS_1_2, TLS_1_3}),
        (["ssl.protocol=TLSv1.2"], {TLS_1_2}),
        (["ssl.protocol=TLS"], {TLS_1_2, TLS_1_3}),
        (["ssl.enabledProtocols=tlsv1.3, TLSv1.1, SSLv3"], {TLS_1_3}),
        (["ssl.protocol=TLSv1.2", "ssl.enabledProtocols=TLSv1.3,TLSv1.2"], {TLS_1_2, TLS_1_3}),
    ],
)
def test_enabled_protocols_win_over_the_protocol(
    tmp_path: Path, lines: list[str], versions: set[ssl.TLSVersion]
) -> None:
    assert load_lines(tmp_path, *lines)[0].tls_protocols == versions


@pytest.mark.parametrize(
    ("line", "complaint"),
    [
        ("ssl.clientAuth=maybe", "give need, want or none"),
        ("ssl.enabledProtocols=TLSv1.2,TLSv1.4", "give TLSv1.2, TLSv1.3 or both with a comma between them"),
        ("ssl.protocol=SSLv3", "give TLSv1.2, TLSv1.3 or both"),
        ("zkstore.tlsCrlFile=", "give the path of a file"),
        ("auth_providers=kerberos", "give digest, ensemble, ip, sasl or x509"),
        ("DigestAuthenticationProvider.digestAlg=MD5", "give SHA1, SHA-1, SHA-256"),
    ],
)
def test_invalid_values_are_named(tmp_path: Path, line: str, complaint: str) -> None:
    with pytest.raises(ConfigError) as caught:
        load_lines(tmp_path, line)
    assert complaint in str(caught.value)


def test_files_for_tls_without_a_port_for_it_are_warned_of(tmp_path: Path) -> None:
    _, [warning] = load_lines(tmp_path, "ssl.keyStore.password=hunter2", "ssl.trustStore.location=/tls/ca.pem")

    assert "there is no secureClientPort, so nothing is encrypted" in warning
    assert "hunter2" not in warning


def test_secrets_stay_out_of_error_messages(tmp_path: Path) -> None:
    with pytest.raises(ConfigError) as caught:
        load_lines(tmp_path, "SASLAuthenticationProvider.superPassword=")
    assert str(caught.value).endswith("SASLAuthenticationProvider.superPassword: give a password")


MEMBER = "zkstore.myId=1 server.1=zk1:2888:3888 server.2=zk2:2888:3888 server.3=zk3:2888:3888"
METRICS_HTTPS = "metricsProvider.httpsPort=7001 metricsProvider.ssl.keyStore.location=/tls/server.pem"
METRICS_TRUST = "metricsProvider.ssl.trustStore.location=/tls/ca.pem"
ADMIN_HTTPS = "admin.forceHttps=true ssl.keyStore.location=/tls/server.pem"


@pytest.mark.parametrize(
    ("lines", "said"),
    [
        (f"{METRICS_HTTPS} {METRICS_TRUST} metricsProvider.numWorkerThreads=4", ""),
        (f"{METRICS_HTTPS} metricsProvider.ssl.need.client.auth=false", ""),
        (METRICS_HTTPS, "no scraper is asked for a certificate; name a trust store"),
        (
            f"{METRICS_HTTPS} metricsProvider.ssl.need.client.auth=false metricsProvider.ssl.want.client.auth=true",
            "want.client.auth=true: without",
        ),
        (f"{METRICS_HTTPS} {METRICS_TRUST} metricsProvider.httpPort=7000", "plain HTTP gives the metrics without"),
        (f"metricsProvider.httpPort=7000 {METRICS_TRUST}", "there is no metricsProvider.httpsPort"),
        ("metricsProvider.securePort=7001", "has no such setting"),
        ("admin.needClientAuth=true", "plain HTTP is answered without a certificate"),
        (f"{ADMIN_HTTPS} ssl.clientAuth=need", "give admin.needClientAuth=true"),
        ("admin.forceHttps=true ssl.trustStore.location=/tls/ca.pem", "uses ssl.quorum.* instead"),
        ("fips-mode=true", "no FIPS mode"),
        ("audit.enabled=true", "for an audit log, set audit.enable=true"),
        ("IPAuthenticationProvider.usexforwardedfor=true", "never trusts the address in an X-Forwarded-For"),
    ],
)
def test_a_setting_that_protects_less_than_it_suggests_is_warned_of(tmp_path: Path, lines: str, said: str) -> None:
    _, warnings = load_lines(tmp_path, *lines.split())
    assert [said in warning for warning in warnings] == ([True] if said else [])


@pytest.mark.parametrize(
    ("lines", "said"),
    [
        ("metricsProvider.ssl.enabledProtocols=TLSv1.4", "enabledProtocols=TLSv1.4: give TLSv1.2, TLSv1.3 or both"),
        ("metricsProvider.ssl.want.client.auth=perhaps", "want.client.auth=perhaps: give true or false"),
        ("metricsProvider.ssl.needClientAuth=true", "needClientAuth=true: .* may be meant to protect"),
        (f"{ADMIN_HTTPS} admin.needClientAuth=true", "admin.needClientAuth=true needs ssl.trustStore.location"),
        (f"{MEMBER} sslQuorumEnabled=true", "did you mean sslQuorum"),
        (f"{MEMBER} quorum.auth.enabled=true", "did you mean quorum.auth.enableSasl"),
    ],
)
def test_protection_that_cannot_be_given_is_refused_by_its_setting(tmp_path: Path, lines: str, said: str) -> None:
    with pytest.raises(ConfigError, match=said):
        load_lines(tmp_path, *lines.split())
