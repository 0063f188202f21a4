"""Finds the protections that Java's options would give Apache ZooKeeper, but that zkstore has not surely read."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from zkstore.server.config import image_variables, properties, protections, settings, sources
from zkstore.server.config.java_arguments import Option
from zkstore.server.config.protections import PREFIX, Unapplied
from zkstore.server.config.script_files import read_file
from zkstore.server.config.script_variables import text_of
from zkstore.server.config.scripts import Scripts
from zkstore.server.config.validation import is_secret

_SECURITY_FILE: Final = "java.security.properties"
_TLS_LIMITS: Final = {
    "jdk.tls.server.protocols": "ssl.enabledProtocols",
    "jdk.tls.server.cipherSuites": "ssl.ciphersuites",
}
"""Java's own limits on TLS, and the settings that replace them."""

_TLS_SECURITY_PROPERTIES: Final = ("jdk.tls.disabledAlgorithms", "jdk.certpath.disabledAlgorithms", "ocsp.enable")
_JAVA_PREFIXES: Final = ("java.", "com.sun.", "jdk.")
_CLIENT_VARIABLE: Final = r"\w*CLI(ENT)?_\w*(FLAGS|OPTS)"
_COMMENT_OR_ESCAPE: Final = r"(?m)^[ \t]*#.*|\\[nt]"
_NAME: Final = r"(?:(?P<flag>[-–—]D)|(?<![\w./$-]))(?P<key>\w(?:[\w.]|-(?!D))*)(?P<value>=(?=[\w*/$]))?"


def is_protection(key: str) -> bool:
    """Whether the Java option with this name is a protection."""
    if key == _SECURITY_FILE or key in _TLS_LIMITS:
        return True
    return key.startswith((PREFIX, *_JAVA_PREFIXES)) and protections.is_protection(key)


def doubt_about(option: Option, options: Sequence[Option], final: Mapping[str, str]) -> Unapplied | None:
    """Say why `option`, the last of its name, cannot be applied. `final` has the values after the scripts' last line.

    An option that may not count is still applied if that cannot admit anybody.
    """
    if option.expression:
        is_shown = not is_secret(option.key) and re.fullmatch(r"\$\{?\w+\}?", option.expression)
        problem = f"{option.expression if is_shown else 'a part of its value'} is not replaced here"
    else:
        is_from_script = any(origin.line for origin in option.origins)
        is_sure = not option.is_conditional and (final.get(option.key) == option.value or not is_from_script)
        has_rival = any(each.key == option.key and each.value != option.value for each in options)
        first, *others = option.origins
        is_chosen = not first.is_conditional and any(origin.is_conditional for origin in others)
        may_admit = has_rival or is_chosen or protections.loosens(option.setting)
        if is_sure or protections.is_strictest(option.setting) or not may_admit:
            return None
        problem = "a condition or another line decides whether this value counts, and zkstore runs no script"
    return _unapplied(option.key, option.origins[0].place, problem)


def missed(scripts: Scripts, options: Sequence[Option]) -> Iterator[Unapplied]:
    """Yield the protections that are named anywhere in the text, but are not among the `options`."""
    taken = {(origin.place, each.key.removeprefix(PREFIX)) for each in options for origin in each.origins}
    for_clients: set[tuple[str, str]] = set()
    for name, value in scripts.variables.history:
        if re.fullmatch(_CLIENT_VARIABLE, name):
            names = re.finditer(_NAME, text_of(value))
            for_clients.update(
                (value[found.start()].origin.place, found["key"].removeprefix(PREFIX)) for found in names
            )
    computes_names = any("$" in option.key for option in options)
    for text, origin, is_value in scripts.passages:
        for found in re.finditer(_NAME, re.sub(_COMMENT_OR_ESCAPE, " ", text)):
            key = found["key"]
            mention = (origin.place, key.removeprefix(PREFIX))
            is_passed_on = is_value and any(f"-D{key}={each.value}" in text for each in options if each.key == key)
            if mention in taken or is_passed_on or (mention in for_clients and not is_value):
                continue
            if _names_protection(found, computes_names=computes_names):
                line = origin.line and origin.line + found.string.count("\n", 0, found.start())
                problem = "it may protect the server, but zkstore cannot read it in this form"
                yield _unapplied(key, origin._replace(line=line).place, problem)


def _names_protection(found: re.Match[str], *, computes_names: bool) -> bool:
    key = found["key"]
    if found["flag"]:
        return is_protection(key) and not key.endswith(".")
    # The script may add the -D, or the prefix, elsewhere.
    setting = settings.find(key.removeprefix(PREFIX))
    is_key = is_protection(key) or (setting is not None and setting.key == key and protections.is_protection(key))
    return is_key and (computes_names or found["value"] is not None)


def assigned_variables(scripts: Scripts) -> Iterator[Unapplied]:
    """Yield the protections in variables that a script sets, but that count only in the server's environment."""
    for name, value in scripts.variables.assigned.items():
        alone = {name: text_of(value)}
        given = [each for each in sources.from_environ(alone) if protections.is_protection(each.key)]
        if key := image_variables.PROTECTING_SWITCHES.get(name):
            given += filter(image_variables.is_demand, [sources.variable(key, text_of(value), name)])
        for each in given:
            yield _unapplied(each.key, value[0].origin.place, f"zkstore does not take {name} from a script")


def of_java_itself(options: Iterable[Option]) -> Iterator[Unapplied]:
    """Yield the protections that only a JVM could apply. Raises ConfigError."""
    for option in options:
        label = option.setting.label
        if own := _TLS_LIMITS.get(option.key):
            message = f"{label}: it limits only Java's TLS; set {own} in zoo.cfg"
            yield Unapplied(settings.BY_NAME[own].field, message, needs_tls=True)
        elif option.key == _SECURITY_FILE:
            path = Path(option.value.removeprefix("=").removeprefix("file:"))
            for key, value, line in properties.parse(read_file(path, label) or "", str(path)):
                is_for_tls = key in _TLS_SECURITY_PROPERTIES and value not in ("", "false")
                if is_for_tls or key.startswith("login.config.url."):
                    instead = "the ssl.* settings" if is_for_tls else "java.security.auth.login.config"
                    message = f"{path}:{line}: {key}: it protects only Java; replace it by {instead} in zoo.cfg"
                    yield Unapplied(None, message, needs_tls=is_for_tls)


def _unapplied(key: str, place: str, problem: str) -> Unapplied:
    bare = key.removeprefix(PREFIX)
    setting = settings.find(bare)
    if setting is None:
        return Unapplied(None, f"{place}: {key}: {problem}; write it plainly in SERVER_JVMFLAGS, or remove it")
    line = f"{bare if setting.several else setting.key}=VALUE"
    message = f"{place}: {key}: {problem}; move it to zoo.cfg, as {line}"
    # An option of Java itself overrides a zoo.cfg, so a line there does not settle it.
    return Unapplied(None if key.startswith(_JAVA_PREFIXES) else setting.field, message)
