"""Reads settings from the JVM's `-D` options, in variables and in the shell scripts that set them.

`image_variables.VARIABLES` lists the variables and files. Options for the JVM itself, like `-Xmx1g`, are ignored.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.server.config import java_logging, java_protections, protections
from zkstore.server.config.image_variables import Kind, names
from zkstore.server.config.java_arguments import Option, options_in
from zkstore.server.config.protections import PREFIX, Unapplied
from zkstore.server.config.script_variables import Origin, text_of, value_of
from zkstore.server.config.scripts import Passage, Scripts
from zkstore.server.config.sources import RawSetting
from zkstore.server.config.validation import field_of

_ABOVE_FILE: Final = (
    "jute.maxbuffer",
    "readonlymode.enabled",
    "znode.container.",
    "java.security.auth.login.config",
    "java.security.krb5.conf",
    "java.security.krb5.realm",
    "java.security.manager",
    "com.sun.net.ssl.checkRevocation",
)
"""ZooKeeper reads these only as JVM options, without the prefix `zookeeper.`. They override a zoo.cfg."""

_DEBIAN_DIRECTORY: Final = Path("/etc/zookeeper")
_DEBIAN_DEFAULTS: Final = Path("/etc/default/zookeeper")
"""Debian's service reads this script after those in its directory."""


class JavaOptions(NamedTuple):
    """The settings that a configuration file overrides, those that override the file, and what was left out."""

    below_file: list[RawSetting]
    above_file: list[RawSetting]
    unapplied: list[Unapplied]
    notes: list[str]


def read(environ: Mapping[str, str], directories: Sequence[Path], *, is_kafka: bool) -> JavaOptions:
    """Read the variables, and the scripts in `directories`. The zoo.cfg is in the last one. Raises ConfigError."""
    variables = names(Kind.JAVA_OPTIONS) + (names(Kind.KAFKA_OPTIONS) if is_kafka else [])
    variables.sort(key=lambda name: name == "_JAVA_OPTIONS")  # Java reads it after its command line.
    scripts = Scripts(environ, variables)
    for directory in {each.resolve(): each.absolute() for each in directories}.values():
        _read_scripts(scripts, directory)
    options = list(dict.fromkeys(_all_options(environ, scripts, variables)))
    at_end = [each for name in variables for each in options_in(scripts.variables.get(name) or [], scripts)]
    final = {option.key: option.value for option in at_end}

    applied: list[Option] = []
    unapplied = [*java_protections.missed(scripts, options), *java_protections.assigned_variables(scripts)]
    for option in _last_of_each_name(options):
        if java_protections.is_protection(option.key):
            if doubt := java_protections.doubt_about(option, options, final):
                unapplied.append(doubt)
                continue
        elif note := _why_ignored(option):
            scripts.notes.append(f"{option.setting.label}: ignored, {note}")
            continue
        if option.value:
            applied.append(option)
    unapplied += java_protections.of_java_itself(applied)

    below_file = [option.setting for option in applied if option.key.startswith(PREFIX)]
    above_file = [option.setting for option in applied if option.key.startswith(_ABOVE_FILE)]
    values = {given.key: given.value for given in below_file}
    level = java_logging.read_level(directories[-1] if directories else None, values)
    return JavaOptions(level + below_file, above_file, unapplied, scripts.notes)


def _read_scripts(scripts: Scripts, directory: Path) -> None:
    origin = Origin("ZOOCFGDIR")
    scripts.variables.assign("ZOOCFGDIR", value_of(str(directory), origin), origin)
    for name in names(Kind.SCRIPT):
        before = text_of(scripts.variables.assigned["ZOOCFGDIR"])
        scripts.read(directory / name)
        after = text_of(scripts.variables.assigned["ZOOCFGDIR"])
        if name == "zookeeper-env.sh" and after not in (before, str(directory)):
            scripts.read(Path(after, "java.env"))  # ZooKeeper's start script looks for it there.
    if directory.is_relative_to(_DEBIAN_DIRECTORY):
        scripts.read(_DEBIAN_DEFAULTS)


def _all_options(environ: Mapping[str, str], scripts: Scripts, variables: Sequence[str]) -> Iterator[Option]:
    """Yield the options of the environment, and then those of each assignment, even if a later one replaces it."""
    for name in variables:
        if name in environ:
            scripts.passages.append(Passage(environ[name], Origin(name)))
            yield from options_in(value_of(environ[name], Origin(name)), scripts)
    for name, value in list(scripts.variables.history):
        if name in variables:
            yield from options_in(value, scripts)
            for other in scripts.variables.alternatives(value):
                list(options_in(other, scripts))  # These do not apply, but the files behind them must be searched.
        elif name == "ZOO_LOG4J_PROP" and value:
            yield Option(java_logging.ROOT_LOGGER, text_of(value), (value[0].origin,))


def _last_of_each_name(options: Sequence[Option]) -> list[Option]:
    last: dict[str, Option] = {}
    for option in options:
        is_bare_switch = option.key == "java.security.manager" and not option.value
        if option.value or java_protections.is_protection(option.key):
            last[option.key] = option._replace(value="default") if is_bare_switch else option
    return list(last.values())


def _why_ignored(option: Option) -> str:
    """Return why an option that is no protection is left out although the user may expect an effect, or ""."""
    if field_of(option.setting) is None:
        return ""
    if protections.is_protection(option.key):
        return f"as by Apache ZooKeeper; write {option.key} into zoo.cfg"
    # In a plain line of java.env, the value's parser refuses it instead.
    is_indirect = option.is_conditional or Path(option.origins[0].source).name not in names(Kind.SCRIPT)
    return "because only a shell could compute its value" if option.expression and is_indirect else ""
