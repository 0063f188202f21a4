"""The client authentication that a `Config` results in."""

import logging
from pathlib import Path

import pytest

from tests.authority import Authority
from zkstore.errors import ConfigError
from zkstore.net.listeners import ClientAuth
from zkstore.server.access import authentication
from zkstore.server.config.config import Config


def complaint(config: Config) -> str:
    with pytest.raises(ConfigError) as caught:
        authentication.load(config)
    return str(caught.value)


@pytest.fixture
def users(tmp_path: Path) -> Path:
    path = tmp_path / "users"
    path.write_text("bob = builder\n")
    return path


def test_by_default_everyone_is_admitted_without_tls() -> None:
    loaded = authentication.load(Config())
    assert (loaded.certificates, loaded.sasl, loaded.required_schemes) == (None, None, frozenset())
    assert loaded.acl_schemes == {"digest", "ip"}


def test_without_digest_its_ids_are_no_part_of_acls() -> None:
    assert authentication.load(Config(digest_enabled=False)).acl_schemes == {"ip"}


def test_a_secure_port_makes_certificates_identities(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    config = Config(
        secure_client_port=0,
        tls_certificate_file=authority.server_file,
        tls_ca_file=authority.ca_file,
        enforce_auth=True,
        enforce_auth_schemes=frozenset({"x509"}),
    )
    loaded = authentication.load(config)
    assert loaded.certificates is not None
    assert loaded.acl_schemes == {"digest", "ip", "x509"}
    assert loaded.required_schemes == {"x509"}


@pytest.mark.parametrize("config", [Config(secure_client_port=2281), Config(port_unification=True)])
def test_tls_needs_a_certificate(config: Config) -> None:
    assert complaint(config).startswith("TLS needs ssl.keyStore.location (--tls-certificate-file)")


def test_tls_without_clients_certificates_needs_no_authority(tmp_path: Path) -> None:
    config = Config(
        port_unification=True,
        tls_certificate_file=Authority(tmp_path).server_file,
        tls_client_auth=ClientAuth.NONE,
    )
    assert authentication.load(config).certificates is not None


def test_users_make_sasl_an_identity(users: Path) -> None:
    loaded = authentication.load(
        Config(
            sasl_users_file=users, sasl_super_password="hero", sasl_super_users=frozenset({"bob"}), require_sasl=True
        )
    )
    assert loaded.sasl is not None
    assert loaded.sasl.passwords == {"bob": "builder", "super": "hero"}
    assert loaded.sasl.super_users == {"bob"}
    assert loaded.acl_schemes == {"digest", "ip", "sasl"}
    assert loaded.required_schemes == {"sasl"}
    assert "builder" not in repr(loaded)
    assert "hero" not in repr(loaded)


def test_users_may_be_added_later_and_what_java_needs_is_reported(
    users: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    users.write_text("# nobody yet\n")
    loaded = authentication.load(Config(sasl_users_file=users, require_sasl=True))
    assert loaded.sasl is not None
    assert loaded.users is not None
    assert "Java clients from 3.9.4 on need -Dzookeeper.fips-mode=false" in caplog.text
    users.write_text("bob = builder\n")
    loaded.users.refresh()
    assert loaded.sasl.passwords == {"bob": "builder"}


def test_a_provider_makes_its_scheme_fit_for_acls_though_nobody_can_prove_it() -> None:
    assert authentication.load(Config(auth_providers=frozenset({"sasl"}))).acl_schemes == {"digest", "ip", "sasl"}


@pytest.mark.parametrize(
    ("config", "text"),
    [
        (Config(enforce_auth=True), "enforce.auth.enabled=true needs enforce.auth.schemes"),
        (
            Config(enforce_auth=True, enforce_auth_schemes=frozenset({"digest", "kerberos"})),
            "no client can log in by the scheme kerberos; this server has digest, ip; name one of these",
        ),
        (Config(enforce_auth=True, enforce_auth_schemes=frozenset({"x509"})), "give secureClientPort"),
        (Config(require_sasl=True), "sessionRequireClientSASLAuth=true: no client can log in by the scheme sasl"),
        (Config(require_sasl=True), "name a users file with java.security.auth.login.config (--sasl-users-file)"),
    ],
)
def test_an_unsatisfiable_requirement_is_refused(config: Config, text: str) -> None:
    assert text in complaint(config)


def test_a_provider_that_was_asked_for_may_turn_everybody_away() -> None:
    loaded = authentication.load(Config(require_sasl=True, auth_providers=frozenset({"sasl"})))
    assert loaded.required_schemes == {"sasl"}
    assert loaded.sasl is None


def test_schemes_alone_demand_nothing() -> None:
    assert authentication.load(Config(enforce_auth_schemes=frozenset({"digest"}))).required_schemes == frozenset()
