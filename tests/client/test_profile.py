"""A profile is read as people save it, or refused with its flaw."""

import errno
import shutil
import ssl
from pathlib import Path

import pytest

from tests.authority import Authority
from zkstore.client import ConfigError, connect_blocking, dial_tcp, read_auth_file, read_profile
from zkstore.client.session.tls_files import TlsFiles
from zkstore.testing.servers import Server


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("newline", ["\n", "\r\n", "\r"])
def test_any_editors_file_gives_the_same_arguments(tmp_path: Path, encoding: str, newline: str) -> None:
    (tmp_path / "profile.toml").write_text('server = ["a", "b:1"]\nauth = "digest:ü:p"\n', encoding, newline=newline)
    assert read_profile(tmp_path) == {"servers": "a:2181,b:1", "auth": (("digest", "ü:p".encode()),), "dial": dial_tcp}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_passwords_file_goes_with_a_profile_that_has_none(tmp_path: Path, encoding: str) -> None:
    (tmp_path / "web.auth").write_text("# web\ndigest:wéb:pw\n", encoding, newline="\r\n")
    with Server() as server:
        (tmp_path / "profile.toml").write_text(f'server = "{server.address}"')
        assert {**read_profile(tmp_path)} == {"servers": server.address, "auth": (), "dial": dial_tcp}
        with connect_blocking(**read_profile(tmp_path, auth_file=tmp_path / "web.auth")) as client:
            assert ("digest", "wéb") in client.who_am_i()


@pytest.mark.parametrize(("text", "message"), [("", "no credential"), ("hunter2", "line 1"), (None, "cannot be read")])
def test_a_flaw_in_a_passwords_file_is_named(tmp_path: Path, text: str | None, message: str) -> None:
    if text is not None:
        (tmp_path / "web.auth").write_text(text)
    with pytest.raises(ConfigError, match=message) as refusal:
        read_auth_file(tmp_path / "web.auth")
    assert "hunter2" not in str(refusal.value)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "it has no settings"),
        ("digest:super:hunter2", "not a profile.*line 1"),
        ('auth = "hunter2"', "auth: give a value such as"),
        ("ssl = true", "no setting 'ssl'"),
        ('tls = "false"', "tls: give a value such as true"),
        ('server = "a:0"', "0 is not a port"),
        ("admin_port = true", "such as 8080"),
        ('ca = "gone.pem"', "/gone.pem is missing"),
        ('ca = "profile.toml"', "there is no certificate of an authority"),
        ('key = "profile.toml"', "needs its certificate"),
        ('ca = "profile.toml"\ntls = false', "contradicts"),
    ],
)
def test_a_flaw_is_named_without_the_password(tmp_path: Path, text: str, message: str) -> None:
    (tmp_path / "profile.toml").write_text(text)
    with pytest.raises(ConfigError, match=f"profile.toml: .*{message}") as error:
        read_profile(tmp_path)
    assert "hunter2" not in str(error.value)


def test_another_users_profile_is_copied_and_no_folder_changes_hands(tmp_path: Path) -> None:
    """The advice only reads the profile, so it cannot cost another program a write."""

    def refuse(*_: object, **__: object) -> None:
        raise PermissionError(errno.EACCES, "Permission denied")

    (folder := tmp_path / "ensemble/client-shop").mkdir(parents=True)
    (folder / "profile.toml").write_text('server = "a"')
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Path, "stat", refuse)  # Only its owner can enter the folder with the ensemble's keys.
        with pytest.raises(ConfigError, match="give this user a copy of the profile") as error:
            read_profile(folder)
    assert "chown" not in str(error.value)
    assert read_profile(shutil.copytree(folder, tmp_path / "copy")) == read_profile(folder)


def test_each_connection_uses_the_newest_certificate_that_can_be_loaded(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    file = authority.client("old")
    tls = {"tls_certificate_file": authority.server_file, "tls_ca_file": authority.ca_file}
    with Server(tmp_path / "data", port_unification=True, **tls) as server:
        (tmp_path / "profile.toml").write_text(f'server = "{server.address}"\nca = "ca.pem"\ncert = "old.pem"')
        arguments = read_profile(tmp_path)

        def identities() -> str:
            with connect_blocking(**arguments) as client:
                return str(client.who_am_i())

        file.unlink()
        assert "CN=old" in identities()
        file.write_text("half of a copy")
        assert "CN=old" in identities()
        authority.client("new").replace(file)
        assert "CN=new" in identities()


def test_an_intermediate_authority_in_der_and_a_key_store_serve_as_in_the_commands(tmp_path: Path) -> None:
    issuing = Authority(tmp_path, parent=Authority(tmp_path / "root"))
    (tmp_path / "ca.der").write_bytes(ssl.PEM_cert_to_DER_cert(issuing.ca_file.read_text()))
    issuing.store(issuing.client("app"), password=None)
    tls = {"tls_certificate_file": issuing.server_file, "tls_ca_file": issuing.ca_file}
    with Server(tmp_path / "data", port_unification=True, **tls) as server:
        (tmp_path / "profile.toml").write_text(f'server = "{server.address}"\nca = "ca.der"\ncert = "app.p12"')
        with connect_blocking(**read_profile(tmp_path)) as client:
            assert "CN=app" in str(client.who_am_i())


def test_the_server_is_verified_as_in_java_on_every_python(tmp_path: Path) -> None:
    context = TlsFiles(Authority(tmp_path).ca_file, None, None).context()
    assert (context.verify_mode, context.check_hostname) == (ssl.CERT_REQUIRED, True)
    assert not context.verify_flags & ssl.VERIFY_X509_STRICT


def test_an_encrypted_key_is_refused_without_a_prompt(tmp_path: Path) -> None:
    Authority(tmp_path).client("app", password="secret")
    (tmp_path / "profile.toml").write_text('cert = "app.pem"')
    with pytest.raises(ConfigError, match=r"app\.pem: encrypted; give a PEM file without a password"):
        read_profile(tmp_path)
