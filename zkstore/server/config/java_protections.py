"""Finds the protections in Java's options that Apache ZooKeeper would apply, but that zkstore may have missed.

A protection is a setting that decides who has access (see `protections`). zkstore never runs a script, so it cannot
always tell which options a script sets. It therefore also searches the scripts' text for the names of protections.
A *passage* is a piece of that text. In a value, `UNKNOWN` marks a part that only a shell could compute.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final

from zkstore.server.config import image_variables, properties, protections, settings, sources
from zkstore.server.config.java_arguments import Option
from zkstore.server.config.protections import PREFIX, Unapplied
from zkstore.server.config.script_files import Place, read_file, without_comments
from zkstore.server.config.script_words import UNKNOWN
from zkstore.server.config.scripts import Passage
from zkstore.server.config.validation import is_secret
from zkstore.server.config.value_cleanup import split_words

_SECURITY_FILE: Final = "java.security.properties"
_TLS_LIMITS: Final = {
    "jdk.tls.server.protocols": "ssl.enabledProtocols",
    "jdk.tls.server.cipherSuites": "ssl.ciphersuites",
}
"""Java's own limits on TLS, and the settings that replace them."""

_TLS_SECURITY_PROPERTIES: Final = ("jdk.tls.disabledAlgorithms", "jdk.certpath.disabledAlgorithms", "ocsp.enable")
_JAVA_PREFIXES: Final = ("java.", "com.sun.", "jdk.")
CLIENT_VARIABLE: Final = r"\w*CLI(ENT)?_\w*(FLAGS|OPTS|OPTIONS|ARGS)\w*|\w*(FLAGS|OPTS)_CLI(ENT)?"
"""Matches CLIENT_JVMFLAGS, CLIENT_JVMFLAGS_SSL, ZK_CLI_OPTS and the like."""

# A comment line, or the two characters \n or \t. In "\nskipACL", the n would otherwise be read as part of the name.
_COMMENT_OR_ESCAPE: Final = r"(?m)^[ \t]*#.*|\\[nt]"
# A word that may name an option: "-Dzookeeper.skipACL=yes", also with a typographic dash, or a bare "skipACL" that is
# not part of a path or a variable. The group `value` is only the "=", and matches only if a value follows it.
_NAME: Final = r"(?:(?P<flag>[-–—]D)|(?<![\w./$-]))(?P<key>\w(?:[\w.]|-(?!D))*)(?P<value>=(?=[\w*/$]))?"


def is_protection(key: str) -> bool:
    """Whether the Java option with this name is a protection."""
    if key == _SECURITY_FILE or key in _TLS_LIMITS:
        return True
    return key.startswith((PREFIX, *_JAVA_PREFIXES)) and protections.is_protection(key)


def doubt_about(option: Option, rivals: Iterable[Option], *, is_sure: bool) -> Unapplied | None:
    """Return why the protection `option` cannot be applied, or None if it can.

    `is_sure` says that Java would certainly get this value, and `rivals` are the options that it might get instead.
    An uncertain option is still applied if that cannot give anybody more access.
    """
    if UNKNOWN in option.value:
        variable = re.search(rf"{UNKNOWN}(\$\w+)", option.value)
        part = variable[1] if variable and not is_secret(option.key) else "a part of its value"
        return _unapplied(option.setting.key, option.place, f"{part} is not replaced here")

    has_rival = any(each.key == option.key and each.value != option.value for each in rivals)
    may_admit = has_rival or protections.loosens(option.setting)
    if is_sure or protections.is_strictest(option.setting) or not may_admit:
        return None
    problem = "a condition or another line decides whether this value counts, and zkstore runs no script"
    return _unapplied(option.setting.key, option.place, problem)


def missed(passages: Sequence[Passage], options: Sequence[Option], variables: Collection[str]) -> Iterator[Unapplied]:
    """Yield the protections that the passages name, but that are missing from `options`.

    `options` are the options that were read from the server's `variables`.
    """
    for_clients = _client_variables(passages, variables)
    computes_names = any(UNKNOWN in option.key for option in options)
    for passage in passages:
        if passage.variable in for_clients:
            continue
        # NAME=(...) or NAME+=(...), which may have comments between its items.
        is_array = re.match(r"\w+\+?=\(", passage.text) is not None
        text = without_comments(passage.text) if is_array else passage.text
        for found in re.finditer(_NAME, re.sub(_COMMENT_OR_ESCAPE, " ", text)):
            if _names_protection(found, computes_names=computes_names) and not _is_taken(found, passage, options):
                line = passage.place.line
                if line:  # An environment variable has no line number.
                    line += found.string.count("\n", 0, found.start())
                problem = "it may protect the server, but zkstore cannot read it in this form"
                unapplied = _unapplied(found["key"], passage.place._replace(line=line), problem)
                if value := re.match(r"""=["']?([^\s"')]+)""", found.string[found.end("key") :]):
                    unapplied = unapplied._replace(written=(found["key"], value[1]))
                yield unapplied


def _client_variables(passages: Sequence[Passage], server_variables: Collection[str]) -> set[str]:
    """Return the variables that only affect clients: CLIENT_JVMFLAGS and the like, and variables used only in them."""
    for_clients = {each.variable for each in passages if re.fullmatch(CLIENT_VARIABLE, each.variable)}
    for_server = set(server_variables)
    for each in reversed(passages):
        if each.variable:
            # If this assignment affects only clients, so do the variables that it reads as $NAME or ${NAME}.
            # Otherwise those variables affect the server.
            side = for_clients if each.variable in for_clients - for_server else for_server
            side.update(re.findall(r"\$\{?(\w+)", each.text))
    return for_clients - for_server


def _is_taken(found: re.Match[str], passage: Passage, options: Sequence[Option]) -> bool:
    """Return whether the option that was `found` in a passage has been read into `options`."""
    namesakes = [each for each in options if each.key in (found["key"], PREFIX + found["key"])]
    if not passage.variable:  # The passage is no assignment, so the option must have been read from the same place.
        return any(str(each.place) == str(passage.place) for each in namesakes)
    # The variable may already have held an option of this name, so the value in the text must match too.
    literal = re.match(r"\w*", found.string[found.end() :])
    agreeing = [each for each in namesakes if literal and each.value.startswith(literal[0])]
    # The assigned value must also have the option as a whole word, not inside another word or a command. That word is
    # KEY=VALUE, or a bare KEY such as java.security.manager.
    words = {word.removeprefix("-D") for word in split_words(passage.value)}
    return any(f"{found['key']}={each.value}" in words or each.key in words for each in agreeing)


def _names_protection(found: re.Match[str], *, computes_names: bool) -> bool:
    key = found["key"]
    if found["flag"]:
        # A final dot shows that this is only the start of a name, as in -Dzookeeper.ssl.$NAME.
        return is_protection(key) and not key.endswith(".")
    # A bare name counts too, because the script may add the "-D" or the prefix "zookeeper." elsewhere. But a bare
    # name may be an ordinary word, so it counts only if a value follows it, or if the script computes options' names.
    setting = settings.find(key.removeprefix(PREFIX))
    is_setting = setting is not None and setting.key == key
    is_key = is_protection(key) or (is_setting and protections.is_protection(key))
    return is_key and (computes_names or found["value"] is not None)


def assigned_variables(passages: Iterable[Passage]) -> Iterator[Unapplied]:
    """Yield the protections that a script sets in variables which zkstore reads only from its own environment."""
    last_assignments = {each.variable: each for each in passages if each.variable}
    for name, last in last_assignments.items():
        given = [each for each in sources.from_environ({name: last.value}) if protections.is_protection(each.key)]
        if key := image_variables.PROTECTING_SWITCHES.get(name):
            switch = sources.variable(key, last.value, name)
            if image_variables.asks_for_login_or_tls(switch):
                given.append(switch)
        for each in given:
            yield _unapplied(each.key, last.place, f"zkstore does not take {name} from a script")


def of_java_itself(options: Iterable[Option]) -> Iterator[Unapplied]:
    """Yield the protections that only a JVM could apply. Raises ConfigError."""
    for option in options:
        label = option.setting.label
        if own := _TLS_LIMITS.get(option.key):
            message = f"{label}: it limits only Java's TLS; set {own} in zoo.cfg"
            yield Unapplied(settings.BY_NAME[own].field, message, needs_tls=True)
        elif option.key == _SECURITY_FILE:
            # Java also accepts "==FILE", which replaces its own security properties instead of adding to them.
            path = Path(option.value.removeprefix("=").removeprefix("file:"))
            for key, value, line in properties.parse(read_file(path, label) or "", str(path)):
                is_for_tls = key in _TLS_SECURITY_PROPERTIES and value not in ("", "false")
                if is_for_tls or key.startswith("login.config.url."):
                    instead = "the ssl.* settings" if is_for_tls else "java.security.auth.login.config"
                    message = f"{path}:{line}: {key}: it protects only Java; replace it by {instead} in zoo.cfg"
                    yield Unapplied(None, message, needs_tls=is_for_tls)


def _unapplied(key: str, place: Place, problem: str) -> Unapplied:
    bare = key.removeprefix(PREFIX)
    setting = settings.find(bare)
    if setting is None:
        return Unapplied(None, f"{place}: {key}: {problem}; write it plainly in SERVER_JVMFLAGS")
    line = f"{bare if setting.several else setting.key}=VALUE"
    message = f"{place}: {key}: {problem}; move it to zoo.cfg, as {line}"
    # An option of Java itself, such as java.*, overrides zoo.cfg, so a line in zoo.cfg must not silence this error.
    # Such a line would silence it if the `Unapplied` named a field.
    return Unapplied(None if key.startswith(_JAVA_PREFIXES) else setting.field, message)
