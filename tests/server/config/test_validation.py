"""Secrets stay out of messages, even under unknown names."""

from pathlib import Path

import pytest

from zkstore.errors import ConfigError
from zkstore.server.config.loading import load
from zkstore.server.config.validation import is_secret


@pytest.mark.parametrize(
    "key",
    [
        "ssl.keyStore.password",
        "ssl.keyStore.pasword",
        "zookeeper.ssl.keyStore.pasword",
        "SSL.anything",
        "superDigest",
        "superDigset",
        "super_digset",
        "supredigest",
        "DigestAuthenticationProvider.superDigset",
        "com.example.OwnAuthenticationProvider.x",
        "sasl_super_pasword",
        "zkstore.saslPaswords",
        "PASSWD",
        "db.pwd",
        "apiToken",
        "API_TOKNE",
        "aws.secert",
        "credentials",
        "keyStore",
        "key_store_location",
        "javax.net.ssl.keyStorePassword",
        "tickTmie",
        "dataDri",
        "clientPrt",
        "snapCuont",
        "metricsProvider.anything",
    ],
)
def test_the_value_of_a_secret_or_of_an_unknown_name_is_hidden(key: str) -> None:
    assert is_secret(key)


@pytest.mark.parametrize(
    "key",
    [
        "tickTime",
        "forceSync",
        "server.1",
        "ssl.clientAuth",
        "connection_throttle_tokens",
        "audit.enable",
    ],
)
def test_values_of_other_known_settings_are_shown(key: str) -> None:
    assert not is_secret(key)


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("zoo.cfg", "ssl.keyStore.pasword=TypoPw2"),
        ("zoo.cfg", "zookeeper.ssl.truststorepass = TypoPw2"),
        ("zoo.cfg", "X509AuthenticationProvider.pasword=TypoPw2"),
        ("zoo.cfg", "superDigset=super:TypoPw2"),
        ("zoo.cfg", "secret1=TypoPw2:2888:3888"),
        ("zoo.toml", '[ssl.keyStore]\npasword = "TypoPw2"'),
        ("zoo.toml", 'sasl_super_pasword = "TypoPw2"'),
    ],
)
def test_messages_about_a_file_omit_a_misspelt_secret(tmp_path: Path, name: str, text: str) -> None:
    path = tmp_path / name
    path.write_text(text)
    said = complaints(path, {})
    assert text.split("=")[0].strip().rpartition("\n")[2] in said
    assert "TypoPw2" not in said


@pytest.mark.parametrize(
    "environ",
    [
        {"ZKSTORE_SUPER_DIGSET": "super:TypoPw2"},
        {"ZKSTORE_TLS_KEY_PASWORD": "TypoPw2"},
        {"ZOO_CFG_EXTRA": "ssl.keyStore.pasword=TypoPw2"},
        {"ZOO_CFG_EXTRA": "ssl.keyStore.password=my TypoPw2"},
        {"ZOO_TLS_CLIENT_KEYSTORE_PASWORD": "TypoPw2"},
        {"ZOO_SERVER_PASWORDS": "TypoPw2"},
    ],
)
def test_messages_about_a_variable_omit_a_misspelt_secret(environ: dict[str, str]) -> None:
    said = complaints(None, environ)
    assert next(iter(environ)) in said
    assert "TypoPw2" not in said


def complaints(path: Path | None, environ: dict[str, str]) -> str:
    try:
        return "\n".join(load(path, {}, environ)[1])
    except ConfigError as error:
        return str(error)
