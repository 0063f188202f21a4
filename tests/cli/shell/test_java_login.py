"""The shell accepts the Java login configuration that zkCli.sh uses."""

from pathlib import Path

import pytest

from zkstore.cli.main import main
from zkstore.cli.shell import java_login
from zkstore.testing.servers import Server

MODULE = "org.apache.zookeeper.server.auth.DigestLoginModule required"
CLIENT = f'Client {{ {MODULE} username="bob" password="a:b c"; }};'


@pytest.fixture
def file(tmp_path: Path) -> Path:
    path = tmp_path / "jaas.conf"
    path.write_text(CLIENT)
    return path


def option(file: Path) -> str:
    return f"-Xmx64m -Djava.security.auth.login.config={file}"


def test_a_shell_logs_in_as_zkcli_would(
    file: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.delenv("ZKSTORE_AUTH", raising=False)
    monkeypatch.setenv("CLIENT_JVMFLAGS", option(file))
    with Server(require_sasl="true", sasl_passwords="bob=a:b c") as server:
        assert main(["shell", "-server", server.address, "create", "/mine", "x", "auth::r"]) == 0
        assert main(["shell", "-server", server.address, "getAcl", "/mine"]) == 0
        assert "'sasl,'bob" in capfd.readouterr().out
        assert main(["shell", "-server", server.address, "--auth", "sasl:bob:wrong", "ls", "/"]) == 1


@pytest.mark.parametrize(
    ("options", "found"),
    [
        ("", [("sasl", b"bob:a:b c")]),
        ("-Dzookeeper.sasl.client=false", []),
        ("-Dzookeeper.sasl.clientconfig=Other", [("sasl", b"eve:x")]),
        ("-Dzookeeper.sasl.clientconfig=None", []),
    ],
)
def test_java_options_select_the_section_or_disable_the_login(
    file: Path, options: str, found: list[tuple[str, bytes]], capfd: pytest.CaptureFixture[str]
) -> None:
    file.write_text(f'{CLIENT}\nOther {{ {MODULE} username="eve" password="x"; }};')
    assert java_login.from_variables({"JVMFLAGS": f"{options} {option(file)}"}) == found
    assert capfd.readouterr().err == ""


def test_an_unusable_file_is_reported_and_the_shell_continues(file: Path, capfd: pytest.CaptureFixture[str]) -> None:
    variables = {"CLIENT_JVMFLAGS": option(file)}
    for text, complaint in {
        "Client { org.apache.zookeeper.server.auth.DigestLoginModule required; };": 'has no username="',
        'Client { com.sun.security.auth.module.Krb5LoginModule required keyTab="/a"; };': "keyTab without principal",
        f'Client {{ {MODULE} username="bob" password="secret }};': "a quote is open",
    }.items():
        file.write_text(text)
        assert java_login.from_variables(variables) == []
        told = capfd.readouterr().err
        assert complaint in told and "Continuing without a login" in told and "secret" not in told
    file.unlink()
    assert java_login.from_variables(variables) == []
    assert "cannot be read (No such file or directory)" in capfd.readouterr().err
