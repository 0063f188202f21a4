"""The SASL users file: a JAAS configuration as for ZooKeeper, or plain lines. It is reloaded when it changes.

    Server {                                                                  # users of `zkstore serve`
        org.apache.zookeeper.server.auth.DigestLoginModule required           alice = a password
        user_alice="secret";                                            bob = another
    };

A section may enable Kerberos instead, or in addition, by naming the server's keys:

    com.sun.security.auth.module.Krb5LoginModule required
    useKeyTab=true keyTab="/etc/zookeeper.keytab" principal="zookeeper/zk1.example.org@EXAMPLE.ORG";

Error messages never contain a password.
"""

import logging
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final, NamedTuple

import trio

from zkstore.common import decoding
from zkstore.errors import ConfigError
from zkstore.net.file_watch import POLL_INTERVAL_S, FileWatch
from zkstore.server.access import jaas

logger = logging.getLogger(__name__)

_SETTING: Final = "java.security.auth.login.config"
_USER: Final = "user_"
_CLIENT_OPTIONS: Final = ("username", "password", "serviceName", "debug")
# ${PASSWORD}
_VARIABLE: Final = re.compile(r"\$\{[^{}]*\}")
# A line that is blank, or begins with #, // or a semicolon.
_COMMENT_LINE: Final = re.compile(r"\s*(?:\#|//|;|$)")
# "secret" or 'secret', which a semicolon and a comment may follow. Group 2 is the text between the quotes.
_QUOTED: Final = re.compile(r"""(["'])((?:\\.|(?!\1)[^\\])*)\1\s*;?\s*(?:(?:\#|//).*)?""")
# Text with a backslash that escapes neither a quote nor another backslash, such as pass\word.
_LONE_BACKSLASH: Final = re.compile(r"""(?:[^\\]|\\[\\"'])*\\(?![\\"'])""")
_TYPOGRAPHIC: Final = tuple("“”„‘’‚«»")


class _User(NamedTuple):
    """One user from the file, with its line number for messages."""

    name: str
    password: str
    line: int


class ServerKeys(NamedTuple):
    """The keys with which the server authenticates to Kerberos clients.

    Attributes:
        principal: such as zookeeper/zk1.example.org@EXAMPLE.ORG.
        keytab: the keytab file, or None for the system's default.
        place: the file and line of this setting, for messages.
    """

    principal: str
    keytab: str | None
    place: str


class Logins(NamedTuple):
    """The passwords and Kerberos keys of one file."""

    passwords: dict[str, str]
    keys: ServerKeys | None = None


class SaslUsers:
    """The users in one file, plus `fixed` ones. Raises ConfigError if the file is invalid at startup.

    If a reload finds an invalid file, the error is logged and the previous users stay in effect. A user that has logged
    in stays logged in until its connection closes.

    Attributes:
        passwords: the password of each user. A reload updates this mapping in place.
        keys: None if Kerberos is off.
    """

    def __init__(self, path: Path, section: str, fixed: Mapping[str, str]) -> None:
        self._path = path
        self._section = section
        self._fixed = fixed
        self._file = FileWatch([path])
        found = read(path, section)
        self._passwords = {**found.passwords, **fixed}
        self.passwords: Mapping[str, str] = self._passwords
        self.keys = found.keys

    async def watch(self) -> None:
        """Check the file for changes every few seconds, until cancelled."""
        while True:
            await trio.sleep(POLL_INTERVAL_S)
            self.refresh()

    def refresh(self, *, even_if_unchanged: bool = False) -> None:
        """Reload the file if it has changed."""
        if not self._file.has_changed() and not even_if_unchanged:
            return
        try:
            found = read(self._path, self._section)
        except ConfigError as error:
            logger.error("the users file has an error, so the previous users stay in use. %s", error)
            return
        self._passwords.clear()
        self._passwords.update(found.passwords)
        self._passwords.update(self._fixed)
        self.keys = found.keys
        logger.info("reloaded the users file %s; users: %d", self._path, len(found.passwords))


def read(path: Path, section: str) -> Logins:
    """Read the logins in a file, and warn about ambiguous lines. In a JAAS file, only `section` is used.

    Raises:
        ConfigError: the file cannot be read, or does not parse.
    """
    text = _read(path)
    if jaas.is_jaas(text):
        modules = _modules(text, path, section)
        keys = _keys(modules, path)
        entries = _from_jaas(modules, path)
    else:
        keys = None
        entries = _from_lines(text, path)

    users: dict[str, str] = {}
    for name, password, line in entries:
        if not decoding.is_valid(name + password):
            raise ConfigError(f"{path}:{line}: a name or password is not UTF-8; save the file as UTF-8 text")
        if users.get(name, password) != password:
            logger.warning("%s:%d: a second password for %s; this one is used", path, line, name)
        users[name] = password

    if not users and keys is None:
        logger.warning(
            '%s=%s: it names no user, so nobody can log in by SASL; give lines such as: user_alice="secret"',
            _SETTING,
            path,
        )
    return Logins(users, keys)


def _read(path: Path) -> str:
    try:
        return decoding.read(path)
    except FileNotFoundError:
        raise ConfigError(f"{_SETTING}={path}: no such file; give the path of a users file") from None
    except OSError as error:
        raise ConfigError(f"{_SETTING}={path}: {decoding.why_unreadable(path, error)}") from None


# --- plain lines ----------------------------------------------------------------------------------


def _from_lines(text: str, path: Path) -> Iterator[_User]:
    found = list(_lines(text, path))
    names = {name for name, _, _ in found}
    if {"username", "password"} <= names:
        raise ConfigError(
            f"{path}: username and password are a client's options; for a server give lines of the form user = password"
        )
    yield from found


def _lines(text: str, path: Path) -> Iterator[_User]:
    for number, line in enumerate(decoding.lines(text), 1):
        if _COMMENT_LINE.match(line):
            continue
        here = f"{path}:{number}"
        name, equals, value = (part.strip() for part in line.partition("="))
        quoted_name = _QUOTED.fullmatch(name)
        name = quoted_name[2] if quoted_name else name
        if not (name and equals and value.strip("=")):  # Reject Base64 from another kind of file, which ends in "=".
            raise ConfigError(f"{here}: no user and password; give lines of the form user = password")
        if ":" in name or name.startswith("/*"):
            raise ConfigError(
                f"{here}: this is not a user name; give lines of the form user = password, # for comments"
            )

        password, is_quoted = _password(value, here)
        if not password:
            raise ConfigError(f"{here}: the password is empty; give lines of the form user = password")

        if name.startswith(_USER):
            if is_quoted or value.endswith(";"):  # A line copied from a JAAS file.
                name = name.removeprefix(_USER)
                if not is_quoted:
                    password = value[:-1].rstrip()
            else:
                logger.warning(
                    "%s: the user is %s, %s included; remove that prefix if it is not part of the name",
                    here,
                    name,
                    _USER,
                )
        elif not is_quoted and (value.endswith(";") or re.search(r"\s(?:#|//)", value)):
            logger.warning(
                "%s: everything after the = is the password, comment or semicolon included; put it in quotes",
                here,
            )
        yield _User(name, password, number)


def _password(value: str, here: str) -> tuple[str, bool]:
    """Return the password in `value`, and whether it was quoted."""
    if value.startswith(_TYPOGRAPHIC):
        raise ConfigError(f'{here}: typographic quotes, as word processors make them; write "straight" ones')
    if _VARIABLE.fullmatch(value.strip("\"'")):
        raise ConfigError(f"{here}: variables are not replaced here; write the password itself")
    if value[0] not in "\"'":
        return value, False
    match = _QUOTED.fullmatch(value)
    if match is not None:
        if _LONE_BACKSLASH.match(match[2]):
            raise ConfigError(f"{here}: a lone backslash in quotes; write two for one, or leave the quotes out")
        return jaas.unescape(match[2]), True
    if value[0] in value[1:]:  # The opening quote occurs again.
        raise ConfigError(f'{here}: something follows the quotes; give one user a line, and \\" for a quote inside')
    logger.warning("%s: the quote that the password begins with is not closed, and counts as part of it", here)
    return value, False


# --- JAAS -----------------------------------------------------------------------------------------


def _modules(text: str, path: Path, name: str) -> list[jaas.Module]:
    """Return the login modules of the section `name`."""
    sections = [section for section in jaas.parse(text, str(path)) if section.name == name]
    if not sections:  # ZooKeeper also starts with a file that has only client or quorum sections.
        logger.warning("%s: there is no section %s; add one, or name another by sasl.serverconfig", path, name)
        return []
    if len(sections) > 1:
        raise ConfigError(
            f"{path}:{sections[1].line}: a second section {name}, after line {sections[0].line}; keep one of them"
        )
    return sections[0].modules


def _keys(modules: list[jaas.Module], path: Path) -> ServerKeys | None:
    """Return the server's keys from the Kerberos login module, if there is one."""
    for module in modules:
        if not module.is_kerberos:
            continue
        place = f"{path}:{module.line}"
        options = module.values
        if "principal" not in options:
            raise ConfigError(
                f"{place}: Kerberos without the server's principal; give principal="
                '"zookeeper/HOST@REALM", and its keys by useKeyTab=true keyTab="/path"'
            )
        if any(_VARIABLE.search(options.get(key, "")) for key in ("principal", "keyTab")):
            raise ConfigError(f"{place}: variables are not replaced here; write principal and keyTab themselves")
        return ServerKeys(options["principal"], options.get("keyTab"), place)
    return None


def _from_jaas(modules: list[jaas.Module], path: Path) -> Iterator[_User]:
    for module in modules:
        if module.is_kerberos:
            continue
        for key, password, line in module.options:
            if not key.startswith(_USER):
                if key not in _CLIENT_OPTIONS:
                    logger.warning("%s:%d: %s does not name a user; users are written as user_bob", path, line, key)
                continue
            user = key.removeprefix(_USER)
            if not user:
                raise ConfigError(f'{path}:{line}: a user without a name; write user_bob="secret"')
            if _VARIABLE.search(password):
                raise ConfigError(f"{path}:{line}: variables are not replaced here; write the password itself")
            if not password:
                logger.warning("%s:%d: the password of %s is empty: anybody can log in as that user", path, line, user)
            yield _User(user, password, line)
