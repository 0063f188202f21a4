"""The advice for a setting that zkstore refuses is safe to follow word for word."""

import re
from pathlib import Path

import pytest

from zkstore.errors import ConfigError
from zkstore.server.config.config import Config
from zkstore.server.config.loading import load
from zkstore.server.config.unsupported_settings import REFUSED, UNSUPPORTED, UNSUPPORTED_ON_MEMBERS

NO_PROTECTIONS = {"oraclePath", "electionAlg"}
MEMBER = (
    *(f"server.{number}=zk{number}:2888:3888;2181" for number in (1, 2, 3)),
    *("my_id=1", "sslQuorum=true", "ssl.quorum.keyStore.location=/tls/server.pem"),
)


def load_lines(directory: Path, *lines: str) -> tuple[Config, list[str]]:
    (directory / "zoo.cfg").write_text("\n".join(["dataDir=/srv/zk", *lines]))
    return load(directory / "zoo.cfg", {}, {})


def refusal(directory: Path, *lines: str) -> str:
    with pytest.raises(ConfigError) as caught:
        load_lines(directory, *lines)
    return str(caught.value)


def after_following_the_advice(directory: Path, *lines: str) -> Config:
    advice = refusal(directory, *lines)
    removed, old, new = re.search(
        r"remove all (\S+)\* settings, and (?:then )?rename (\S+)\* to (\S+)\*", advice
    ).groups()
    kept = (line.replace(old, new) for line in lines if not line.startswith(removed))
    return load_lines(directory, *kept)[0]


def two_trust_stores(prefix: str) -> list[str]:
    return [
        f"{prefix}.server.trustStore.password=theirs",
        f"{prefix}.server.trustStore.type=PKCS12",
        f"{prefix}.server.trustStore.location=/tls/callers.p12",
        f"{prefix}.trustStore.location=/tls/company.p12",
        f"{prefix}.trustStore.passwordPath=/tls/company.password",
    ]


def test_clients_are_still_checked_by_the_store_that_zookeeper_used_for_them(tmp_path: Path) -> None:
    config = after_following_the_advice(tmp_path, *two_trust_stores("ssl"))
    assert config.tls_ca_file == Path("/tls/callers.p12")
    assert (config.tls_ca_password, config.tls_ca_password_file) == ("theirs", None)


def test_servers_are_still_checked_by_the_store_that_zookeeper_used_for_callers(tmp_path: Path) -> None:
    tls = after_following_the_advice(tmp_path, *MEMBER, *two_trust_stores("ssl.quorum")).ensemble.tls
    assert (tls.ca_file, tls.ca_password, tls.ca_password_file) == (Path("/tls/callers.p12"), "theirs", None)


def test_a_store_for_callers_in_javas_options_is_refused_too() -> None:
    with pytest.raises(ConfigError, match=r"checks clients by ssl\.trustStore\.location"):
        load(None, {}, {"SERVER_JVMFLAGS": "-Dzookeeper.ssl.server.trustStore.location=/tls/callers.pem"})


def test_a_second_certificate_between_servers_is_refused_with_what_replaces_it(tmp_path: Path) -> None:
    advice = refusal(tmp_path, *MEMBER, "ssl.quorum.client.keyStore.location=/tls/client.pem")
    assert "ssl.quorum.keyStore.location for both incoming and outgoing connections; first put a certificate" in advice


@pytest.mark.parametrize(
    "line",
    [
        "ssl.server.trustStore.location=",
        "ssl.server.trustStore.passwordPath=/tls/password",
        "ssl.client.keyStore.location=/tls/client.pem",
        "multiRead.maxOps=1000",
        "multiRead.maxResponseBytes=67108864",
        "kerberos.shutdownTimeoutMs=0",
    ],
)
def test_a_newer_setting_that_protects_nothing_here_is_accepted(tmp_path: Path, line: str) -> None:
    assert load_lines(tmp_path, line) == load_lines(tmp_path)


def test_no_advice_removes_a_protection_before_it_is_replaced() -> None:
    for row in (*UNSUPPORTED, *UNSUPPORTED_ON_MEMBERS):
        if row.handling is REFUSED and row.pattern not in NO_PROTECTIONS and "remove" in row.reason.lower():
            assert re.search(r"first .* then remove|To keep the same check", row.reason), row.pattern
