"""The shell's TLS options, from flags and from the properties files of zkCli.sh and Kafka."""

import argparse
import ssl
from pathlib import Path

import pytest

from tests.authority import Authority
from tests.offline.inspection.directories import make
from zkstore.cli.common import client_properties, tls_options
from zkstore.cli.common.tls_flags import add_arguments
from zkstore.cli.common.tls_options import TlsOptions, from_arguments, make_context
from zkstore.cli.main import main
from zkstore.errors import ConfigError


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path)


def asked(*flags: str | Path) -> TlsOptions:
    parser = argparse.ArgumentParser()
    add_arguments(parser)
    return from_arguments(parser.parse_args([str(flag) for flag in flags]))


def in_file(directory: Path, text: str | bytes, *flags: str | Path) -> TlsOptions:
    path = directory / "client.properties"
    path.write_bytes(text if isinstance(text, bytes) else text.encode())
    return asked("-client-configuration", path, *flags)


def context(options: TlsOptions) -> ssl.SSLContext:
    made = make_context(options)
    assert made is not None
    return made


def refusal(directory: Path, text: str | bytes) -> str:
    with pytest.raises(ConfigError) as caught:
        make_context(in_file(directory, text))
    assert "hunter2" not in str(caught.value)
    return str(caught.value).removeprefix(f"{directory}/")


# --- flags ----------------------------------------------------------------------------------------


def test_tls_is_off_by_default(capsys: pytest.CaptureFixture[str]) -> None:
    assert make_context(asked()) is None
    assert capsys.readouterr().err == ""


def test_naming_a_file_asks_for_tls(authority: Authority) -> None:
    made = context(asked("--ca", authority.ca_file, "--cert", authority.client("alice")))
    assert (made.verify_mode, made.check_hostname) == (ssl.CERT_REQUIRED, True)
    assert made.cert_store_stats()["x509"] == 1


def test_flags_win_over_the_file(authority: Authority, tmp_path: Path) -> None:
    made = context(in_file(tmp_path, "ssl.trustStore.location=/nowhere\n", "--ca", authority.ca_file))
    assert made.cert_store_stats()["x509"] == 1


def test_files_that_do_not_fit_are_named(authority: Authority, tmp_path: Path) -> None:
    missing, alice = tmp_path / "missing.pem", authority.client("alice")
    refused: list[tuple[list[str | Path], str]] = [
        (["--ca", missing], f"--ca={missing}: no such file"),
        (["--cert", missing], f"--cert={missing}: no such file"),
        (["--cert", authority.ca_file], f"--cert={authority.ca_file}: there is no private key in PEM form in it"),
        (
            ["--cert", alice, "--key", authority.server_file],
            f"--key={authority.server_file}: the private key in it does not belong to the first certificate in {alice}",
        ),
        (["--key", authority.server_file], f"{authority.server_file}: a key needs its certificate"),
    ]
    for flags, complaint in refused:
        with pytest.raises(ConfigError) as caught:
            make_context(asked(*flags))
        assert complaint in str(caught.value)
    with pytest.raises(ConfigError, match="cannot be read"):
        asked("-client-configuration", missing)


def test_a_user_at_a_terminal_is_prompted_for_a_password(
    authority: Authority, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sealed = authority.client("alice", password="hunter2")
    monkeypatch.setattr(tls_options, "_TERMINAL", tmp_path / "none")
    with pytest.raises(ConfigError, match=r"encrypted; give zookeeper\.ssl\.keyStore\.password in a file"):
        make_context(asked("--cert", sealed))
    monkeypatch.setattr(tls_options, "_TERMINAL", Path("/dev/null"))
    monkeypatch.setattr("getpass.getpass", lambda _: "hunter2")
    context(asked("--cert", sealed))
    monkeypatch.setattr("getpass.getpass", lambda _: "typo")
    with pytest.raises(ConfigError, match="the password does not open the private key; correct what you typed"):
        make_context(asked("--cert", sealed))


# --- files of properties --------------------------------------------------------------------------


def test_a_file_of_properties_for_zkcli_is_understood(authority: Authority, tmp_path: Path) -> None:
    password = tmp_path / "password"
    password.write_text("hunter2\n")
    options = in_file(
        tmp_path,
        "zookeeper.client.secure=true\n"
        "zookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty\n"
        f"zookeeper.ssl.keyStore.location={authority.client('alice', password='hunter2')}\n"
        f"zookeeper.ssl.keyStore.passwordPath={password}\n"
        "zookeeper.ssl.keyStore.password=typo\n"
        "zookeeper.ssl.enabledProtocols=TLSv1.3\n"
        f"ssl.trustStore.location={authority.ca_file}\n"
        "ssl.hostnameVerification=false\n",
    )
    made = context(options)
    assert (made.verify_mode, made.check_hostname) == (ssl.CERT_REQUIRED, False)
    assert made.minimum_version is ssl.TLSVersion.TLSv1_3


def test_kafkas_names_mean_the_same(authority: Authority, tmp_path: Path) -> None:
    made = context(
        in_file(
            tmp_path,
            "zookeeper.ssl.client.enable=true\n"
            f"zookeeper.ssl.truststore.location={authority.ca_file}\n"
            f"zookeeper.ssl.keystore.location={authority.client('alice', password='hunter2')}\n"
            "zookeeper.ssl.keystore.password=hunter2\n"
            "zookeeper.ssl.endpoint.identification.algorithm=HTTPS\n"
            "zookeeper.ssl.enabled.protocols=TLSv1.2\n",
        )
    )
    assert (made.check_hostname, made.maximum_version) == (True, ssl.TLSVersion.TLSv1_2)
    assert made.cert_store_stats()["x509"] == 1


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_byte_order_marks_and_windows_do_not_switch_tls_off(tmp_path: Path, encoding: str) -> None:
    context(in_file(tmp_path, "zookeeper.client.secure=true\r\n".encode(encoding)))


def test_naming_a_store_asks_for_tls_unless_the_file_says_no(
    authority: Authority, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    store = f"zookeeper.ssl.trustStore.location={authority.ca_file}\n"
    context(in_file(tmp_path, store))
    assert make_context(in_file(tmp_path, f"{store}zookeeper.client.secure=false\n")) is None
    assert capsys.readouterr().err == ""


def test_a_file_that_leaves_tls_off_by_omission_is_reported(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert make_context(in_file(tmp_path, "zookeeper.request.timeout=5000\n")) is None
    assert "client.properties does not ask for TLS, so the connection is not encrypted" in capsys.readouterr().err


@pytest.mark.parametrize("value", ["true # names must fit", "TRUE", "true // yes", "true\t! yes"])
def test_a_comment_takes_no_protection_away(tmp_path: Path, value: str) -> None:
    assert context(in_file(tmp_path, f"client.secure={value}\nssl.hostnameVerification={value}\n")).check_hostname


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("\nzookeeper.client.secure=yes\n", "client.properties:2: zookeeper.client.secure: give true or false"),
        ("client.secure=false # for now", "client.properties:1: client.secure: give true or false, and nothing else"),
        ("ssl.hostnameVerification=no", "client.properties:1: ssl.hostnameVerification: give true or false"),
        ("ssl.hostnameVerification=", "client.properties:1: ssl.hostnameVerification: give true or false"),
        (
            "ssl.endpoint.identification.algorithm=",
            "algorithm: give https, or zookeeper.ssl.hostnameVerification=false",
        ),
        ("client.secure=true\nssl.client.enable=false", ":2: ssl.client.enable: line 1 says otherwise"),
        ("client.secured=true", ":1: client.secured: no such setting; did you mean zookeeper.client.secure?"),
        ("client.secure=true\nssl.crl=true", ":2: ssl.crl: zkstore does not check for revoked certificates"),
        ("ssl.enabledProtocols=TLSv1", ":1: ssl.enabledProtocols: give TLSv1.2, TLSv1.3 or both"),
        ("ssl.trustStore.location=ca.pem # ours", "location: give the path alone, without quotes, and comments on"),
        ('ssl.trustStore.location="ca.pem"', "location: give the path alone, without quotes, and comments on"),
        ("ssl.trustStore.location=missing.pem", ":1: ssl.trustStore.location=missing.pem: no such file"),
        ("ssl.keyStore.passwordPath=missing", ":1: ssl.keyStore.passwordPath=missing: the password cannot be read"),
        ("ssl.trustStore.location=für.pem".encode("latin-1"), "location: give it in UTF-8, which this file is not"),
    ],
)
def test_a_parse_error_is_reported_with_its_line(tmp_path: Path, text: str | bytes, complaint: str) -> None:
    assert complaint in refusal(tmp_path, text)


@pytest.mark.parametrize(
    ("line", "complaint"),
    [
        ("zookeeper.ssl.trustStore.lokation=/tls/ca.jks", "did you mean zookeeper.ssl.trustStore.location?"),
        ("zookeeper.client.secured=true", "did you mean zookeeper.client.secure?"),
        (
            "zookeeper.ssl.pinnedCertificates=/tls/zk.pem",
            "correct its name. Remove it only if you can do without the protection that it may give",
        ),
    ],
)
def test_an_unknown_tls_setting_is_not_ignored(tmp_path: Path, line: str, complaint: str) -> None:
    assert refusal(tmp_path, f"zookeeper.client.secure=true\n{line}\n").endswith(f": no such setting; {complaint}")


def test_a_file_shared_with_a_server_gives_the_clients_own_stores(tmp_path: Path, authority: Authority) -> None:
    own = authority.client("alice", password="hers")
    shared = (
        f"client.secure=true\nssl.trustStore.location={authority.ca_file}\n"
        f"ssl.keyStore.location={authority.server_file}\nssl.keyStore.password=the server's\n"
        "ssl.server.trustStore.location=clients.pem\nssl.server.trustStore.password=x\nssl.client.keyStore.type=PEM\n"
    )
    path = tmp_path / "client.properties"
    path.write_text(f"{shared}ssl.client.keyStore.location={own}\nssl.client.keyStore.password=hers")
    found = client_properties.read(path)
    assert (found.key_store.path, found.key_password, found.trust_store.path) == (own, "hers", authority.ca_file)
    path.write_text(f"{shared}ssl.client.keyStore.location=")
    assert client_properties.read(path).key_store.path == authority.server_file


def test_java_and_server_settings_are_ignored_and_old_tls_versions_are_dropped(tmp_path: Path) -> None:
    text = (
        "client.secure=true\nssl.trustStore.type=JKS\nssl.quorum.clientAuth=need\nssl.enabledProtocols=TLSv1.1,TLSv1.3"
    )
    made = context(in_file(tmp_path, text))
    assert made.minimum_version is made.maximum_version is ssl.TLSVersion.TLSv1_3


def test_quotes_around_a_path_or_true_are_stripped(authority: Authority, tmp_path: Path) -> None:
    made = context(in_file(tmp_path, f'client.secure="true"\nssl.trustStore.location="{authority.ca_file}"'))
    assert made.cert_store_stats()["x509"] == 1
    assert "give true or false" in refusal(tmp_path, 'client.secure="false"')


def test_java_options_in_a_properties_file_are_reported(tmp_path: Path) -> None:
    text = 'JVMFLAGS="-Dzookeeper.client.secure=true -Dzookeeper.ssl.trustStore.location=/tls/ca.jks"'
    assert "for TLS give zookeeper.client.secure=true" in refusal(tmp_path, text)


def test_java_options_can_enable_tls(authority: Authority, monkeypatch: pytest.MonkeyPatch) -> None:
    stores = f"-Dzookeeper.ssl.trustStore.location={authority.ca_file}"
    monkeypatch.setenv("JVMFLAGS", f"-Xmx1g {stores}")  # as a server has it
    assert not asked().is_on
    monkeypatch.setenv("CLIENT_JVMFLAGS", f'"-Dzookeeper.client.secure=true {stores}"')
    found = asked()
    assert found.is_on and found.given.trust_store is not None
    assert found.given.trust_store.named_by == "CLIENT_JVMFLAGS: zookeeper.ssl.trustStore.location"
    assert context(found).verify_mode is ssl.CERT_REQUIRED
    monkeypatch.setenv("CLIENT_JVMFLAGS", "-Dzookeeper.client.secure=true -Dzookeeper.ssl.crl=true")
    with pytest.raises(ConfigError, match=r"CLIENT_JVMFLAGS: zookeeper.ssl.crl: zkstore does not check"):
        asked()


def test_a_directory_is_backed_up_whatever_variables_say_of_servers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("CLIENT_JVMFLAGS", "-Dzookeeper.client.secure=true")
    command = ["backup", str(make(tmp_path / "data").root), str(tmp_path / "now.zkb")]
    assert main([*command, "--tls"]) == 1
    assert "--auth and TLS are for a running server" in capsys.readouterr().err
    assert main(command) == 0
