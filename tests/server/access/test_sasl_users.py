"""The SASL users file, in JAAS or plain format."""

import logging
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from zkstore.errors import ConfigError
from zkstore.net.file_watch import POLL_INTERVAL_S
from zkstore.server.access import sasl_users
from zkstore.server.access.sasl_users import Logins, SaslUsers, ServerKeys

JAAS = """
// Of all servers.
Client { org.apache.zookeeper.server.auth.DigestLoginModule required username="bob" password="builder"; };
Server {
    org.apache.zookeeper.server.auth.DigestLoginModule required
    /* user_eve="old"; */
    user_super="hero"
    user_bob="it's \\"quoted\\" // } ; {"
    user_carol=plain;
};
Other { a.B required user_dave="x"; };
"""


def read(directory: Path, text: str, section: str = "Server") -> dict[str, str]:
    path = directory / "users"
    path.write_text(text, encoding="utf-8")
    return sasl_users.read(path, section).passwords


def test_a_jaas_file_names_users_in_its_section(tmp_path: Path) -> None:
    assert read(tmp_path, JAAS) == {"super": "hero", "bob": 'it\'s "quoted" // } ; {', "carol": "plain"}
    assert read(tmp_path, JAAS, "Other") == {"dave": "x"}


def test_a_jaas_file_names_the_servers_keys_for_kerberos_beside_its_users(tmp_path: Path) -> None:
    path = tmp_path / "users"
    path.write_text(
        'Server {\n com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true keyTab="/etc/zk.keytab"\n'
        ' principal="zookeeper/zk1@EXAMPLE.ORG";\n a.DigestLoginModule required user_bob="builder";\n};'
    )
    keys = ServerKeys("zookeeper/zk1@EXAMPLE.ORG", "/etc/zk.keytab", f"{path}:2")
    assert sasl_users.read(path, "Server") == Logins({"bob": "builder"}, keys)


def test_a_plain_file_names_a_user_a_line(tmp_path: Path) -> None:
    text = "# people\n\nbob = builder = { 7 }\n  zoë=naïve\n"
    assert read(tmp_path, text) == {"bob": "builder = { 7 }", "zoë": "naïve"}


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("bob\n", ":1: no user and password; give lines of the form user = password"),
        ("\nbob =\n", ":2: no user and password"),
        ('Server {\n a.B required user_bob="hunter2"', "the section Server does not end"),
        ("Server { com.sun.security.auth.module.Krb5LoginModule required; };", ":1: Kerberos without the server's"),
        (
            'Server {\n a.Krb5LoginModule required principal="zookeeper/${host}";\n};',
            ":2: variables are not replaced here",
        ),
    ],
)
def test_a_malformed_file_is_refused(tmp_path: Path, text: str, complaint: str) -> None:
    with pytest.raises(ConfigError) as caught:
        read(tmp_path, text)
    assert complaint in str(caught.value)
    assert str(tmp_path / "users") in str(caught.value)
    assert "hunter2" not in str(caught.value)


def test_an_unreadable_file_gives_a_clear_error(tmp_path: Path) -> None:
    for path, complaint in [
        (tmp_path / "missing", "no such file"),
        (tmp_path, "cannot be read (Is a directory)"),
    ]:
        with pytest.raises(ConfigError, match=r"^java\.security\.auth\.login\.config=") as caught:
            sasl_users.read(path, "Server")
        assert complaint in str(caught.value)


@pytest.mark.parametrize("text", ["", "# nobody\n", "Server { a.B required; };", "// Server {};"])
def test_a_file_that_names_nobody_is_a_warning(tmp_path: Path, text: str, caplog: pytest.LogCaptureFixture) -> None:
    assert read(tmp_path, text) == {}
    assert "it names no user, so nobody can log in by SASL" in caplog.text


@pytest.mark.parametrize("section", ['Client { a required username="bob"', 'QuorumServer { a required user_bob="b"'])
def test_a_file_with_sections_for_others_only_is_a_warning(
    tmp_path: Path, section: str, caplog: pytest.LogCaptureFixture
) -> None:
    assert read(tmp_path, f"{section}; }};") == {}
    assert "users: there is no section Server; add one, or name another by sasl.serverconfig" in caplog.text


# --- as people save and type them -----------------------------------------------------------------


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
def test_any_unicode_and_any_line_ends_will_do(tmp_path: Path, encoding: str, line_end: str) -> None:
    path = tmp_path / "users"
    for text in ("bob = naïve\nzoë=1\n", 'Server {\n// it is\nm required user_bob="naïve"\nuser_zoë="1";\n};\n'):
        path.write_bytes(text.replace("\n", line_end).encode(encoding))
        assert sasl_users.read(path, "Server").passwords == {"bob": "naïve", "zoë": "1"}


def test_an_old_encoding_matters_only_where_users_are_named(tmp_path: Path) -> None:
    path = tmp_path / "users"
    path.write_bytes("# für alle\nbob = builder\n".encode("latin-1"))
    assert sasl_users.read(path, "Server").passwords == {"bob": "builder"}
    path.write_bytes('# für alle\nServer { a required\n user_bob="über"; };\n'.encode("latin-1"))
    with pytest.raises(ConfigError, match=r"users:3: a name or password is not UTF-8; save the file as UTF-8 text"):
        sasl_users.read(path, "Server")


@pytest.mark.parametrize(
    ("line", "users"),
    [
        ('user_alice="her password"', {"alice": "her password"}),
        ("user_alice='hers';", {"alice": "hers"}),
        ("user_alice=hers;", {"alice": "hers"}),
        ('\talice\t=\t"hers" ; # since May', {"alice": "hers"}),
        ('"alice" = "says \\"hi\\" \\\\o/"', {"alice": 'says "hi" \\o/'}),
        ("// alice = hers", {}),
        ("; alice = hers", {}),
        ("alice = a\u2028b", {"alice": "a\u2028b"}),
    ],
)
def test_a_plain_line_may_look_as_in_jaas(tmp_path: Path, line: str, users: dict[str, str]) -> None:
    assert read(tmp_path, f"{line}\nbob = builder\n") == {**users, "bob": "builder"}


def test_a_mistyped_user_option_is_reported(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    section = (
        'Server {\n  DigestLoginModule required username="x" password="y"\n  User_alice="hers" user_bob="his";\n};'
    )
    assert read(tmp_path, section) == {"bob": "his"}
    [message] = caplog.messages
    assert message.endswith("users:3: User_alice does not name a user; users are written as user_bob")


@pytest.mark.parametrize(
    ("line", "users", "warning"),
    [
        ("user_alice=hers", {"user_alice": "hers"}, "the user is user_alice, user_ included"),
        ("alice=hers;", {"alice": "hers;"}, "everything after the = is the password"),
        ("alice = hers # since May", {"alice": "hers # since May"}, "everything after the = is the password"),
        ('alice = "hers', {"alice": '"hers'}, "the quote that the password begins with is not closed"),
        ("alice = old\nalice = hers", {"alice": "hers"}, "a second password for alice; this one is used"),
    ],
)
def test_an_ambiguous_line_is_taken_literally_and_reported(
    tmp_path: Path, line: str, users: dict[str, str], warning: str, caplog: pytest.LogCaptureFixture
) -> None:
    assert read(tmp_path, f"\n{line}\n") == users
    [message] = caplog.messages
    assert message.startswith(f"{tmp_path / 'users'}:{line.count(chr(10)) + 2}: ")
    assert warning in message
    assert "hers" not in message


@pytest.mark.parametrize(
    ("text", "line", "complaint"),
    [
        ("\nalice:hunter2=", 2, "no user and password"),
        ("alice:hunter2==", 1, "no user and password"),
        ("alice:hunter2=x", 1, "this is not a user name"),
        ('user_alice="hunter2" user_bob="hunter3"', 1, "something follows the quotes"),
        ('alice = "hunter\\2"', 1, "a lone backslash in quotes"),
        ("alice = “hunter2”", 1, "typographic quotes"),
        ('alice = "${HUNTER2}"', 1, "variables are not replaced here"),
        ('alice = ""', 1, "the password is empty"),
        ("username = alice\npassword = hunter2", None, "username and password are a client's options"),
        ('Server {\n a required user_alice="hunter2;\n};', 2, "a quote is open at the end of the line"),
        ('Server {\n a required user_alice="${HUNTER2}";\n};', 2, "variables are not replaced here"),
        ('Server { a required; };\nServer { a required user_alice="hunter2"; };', 2, "a second section Server"),
        ("Server { a required user_alice hunter2; };", 1, "an option is a name, = and a value in quotes"),
        ('Server { a required user_="hunter2"; };', 1, "a user without a name"),
    ],
)
def test_a_syntax_error_is_reported_with_its_line_and_without_secrets(
    tmp_path: Path, text: str, line: int | None, complaint: str
) -> None:
    with pytest.raises(ConfigError) as caught:
        read(tmp_path, text)
    place = tmp_path / "users"
    assert str(caught.value).startswith(f"{place}: " if line is None else f"{place}:{line}: ")
    assert complaint in str(caught.value)
    assert "hunter" not in str(caught.value).lower()


def test_all_modules_of_a_section_name_users_and_an_empty_password_is_reported(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    text = 'Server {\n a.B required user_bob="1";\n a.C optional user_bob="2" user_eve="" other="3";\n};'
    assert read(tmp_path, text) == {"bob": "2", "eve": ""}
    assert "users:3: a second password for bob; this one is used" in caplog.text
    assert "users:3: the password of eve is empty: anybody can log in as that" in caplog.text


# --- a file that changes --------------------------------------------------------------------------


@pytest.fixture
def people(tmp_path: Path) -> Path:
    path = tmp_path / "people"
    path.write_text("bob = builder\nsuper = of the file\n")
    return path


def replace_file(path: Path, text: str) -> None:
    """Replace a file atomically, by writing a temporary file and renaming it."""
    beside = path.with_suffix(".new")
    beside.write_text(text)
    beside.rename(path)


def test_a_file_that_changes_is_read_anew_into_the_same_mapping(people: Path) -> None:
    users = SaslUsers(people, "Server", {"super": "hero"})
    passwords = users.passwords
    assert passwords == {"bob": "builder", "super": "hero"}
    users.refresh()
    assert passwords == {"bob": "builder", "super": "hero"}
    replace_file(people, "carol = singer\n")
    users.refresh()
    assert passwords == {"carol": "singer", "super": "hero"}


def test_an_invalid_file_changes_nothing_and_is_reported_once_without_a_secret(
    people: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    users = SaslUsers(people, "Server", {})
    replace_file(people, "bob = hunter2\nhunter3\n")
    users.refresh()
    users.refresh()
    assert users.passwords["bob"] == "builder"
    [record] = caplog.records
    assert record.levelno == logging.ERROR
    assert f"{people}:2: no user and password" in record.getMessage()
    people.unlink()
    users.refresh()
    assert users.passwords["bob"] == "builder"
    replace_file(people, "bob = hunter2\n")
    users.refresh()
    assert users.passwords == {"bob": "hunter2"}
    assert "hunter" not in caplog.text
    assert caplog.records[-1].getMessage().endswith("users: 1")


def test_an_invalid_file_is_an_error_at_startup(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="no such file"):
        SaslUsers(tmp_path / "nobody", "Server", {})


@pytest.mark.trio
async def test_the_file_is_polled_every_few_seconds(people: Path, autojump_clock: MockClock) -> None:
    users = SaslUsers(people, "Server", {})
    async with trio.open_nursery() as nursery:
        nursery.start_soon(users.watch)
        await trio.sleep(60)
        replace_file(people, "carol = singer\n")
        await trio.sleep(1.5 * POLL_INTERVAL_S)
        assert users.passwords == {"carol": "singer"}
        nursery.cancel_scope.cancel()
