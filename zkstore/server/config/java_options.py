"""Reads settings from the JVM's `-D` options, in variables and in the shell scripts that set them.

`image_variables.VARIABLES` lists the variables and files. Options for the JVM itself, like `-Xmx1g`, are ignored.

A *protection* is a setting that decides who has access (see `protections`). Scripts are read as *passages* of text,
and never run (see `scripts`). A value is *sure* if it holds whatever a script's conditions turn out to be. `UNKNOWN`
and `COMPUTED` mark the parts of a value that only a shell could work out.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from zkstore.server.config import java_logging, java_protections, properties, protections
from zkstore.server.config.image_variables import Kind, names
from zkstore.server.config.java_arguments import Option, options_in
from zkstore.server.config.protections import PREFIX, Unapplied
from zkstore.server.config.script_files import Place
from zkstore.server.config.script_words import COMPUTED, UNKNOWN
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
"""Debian's service reads this script after the scripts in its configuration directory."""


class JavaOptions(NamedTuple):
    """The settings that Java's options give.

    Attributes:
        below_file: the settings that a configuration file overrides.
        above_file: the settings that override a configuration file.
        values: the value of each option that is applied, by its key.
        unapplied: the protections that could not be applied.
        notes: warnings for the log.
    """

    below_file: list[RawSetting]
    above_file: list[RawSetting]
    values: dict[str, str]
    unapplied: list[Unapplied]
    notes: list[str]


def read(environ: Mapping[str, str], directories: Sequence[Path], *, is_kafka: bool) -> JavaOptions:
    """Read the variables, and the scripts in `directories`. Raises ConfigError.

    The last of the directories holds the zoo.cfg.
    """
    variables = names(Kind.JAVA_OPTIONS)
    if is_kafka:
        variables += names(Kind.KAFKA_OPTIONS)
    variables.sort(key=lambda name: name == "_JAVA_OPTIONS")  # Java reads this one last, after its command line.

    understood = [name for name in environ if name in variables or re.fullmatch(java_protections.CLIENT_VARIABLE, name)]
    scripts = Scripts({**dict.fromkeys(variables, ""), **environ}, understood)
    scripts.passages += [Passage(environ[name], Place(name)) for name in variables if name in environ]
    distinct_directories = {each.resolve(): each.absolute() for each in directories}
    for directory in distinct_directories.values():
        _read_scripts(scripts, directory)

    applied, unapplied = _choose_options(environ, scripts, variables)
    below_file = [option.setting for option in applied if option.key.startswith(PREFIX)]
    above_file = [option.setting for option in applied if option.key.startswith(_ABOVE_FILE)]

    values = {given.key: given.value for given in below_file}
    level = java_logging.read_level(directories[-1] if directories else None, values, scripts.notes)
    notes = scripts.notes + _computed_options(scripts, variables)
    return JavaOptions(level + below_file, above_file, {each.key: each.value for each in applied}, unapplied, notes)


def _choose_options(
    environ: Mapping[str, str], scripts: Scripts, variables: Sequence[str]
) -> tuple[list[Option], list[Unapplied]]:
    """Return the options to apply, and the protections that cannot be applied. Warnings go to `scripts.notes`."""
    of_environ = [each for name in variables for each in options_in(environ.get(name, ""), Place(name))]
    options = [*of_environ, *_assigned_options(scripts, variables, of_environ)]
    at_end = _final_options(scripts.values, variables)
    sure_at_end = _final_options(scripts.sure_values, variables)
    # All values that Java might get, depending on the scripts' conditions.
    rivals = [*options, *sure_at_end.values(), *_chosen_by_conditions(scripts)]

    unapplied = list(java_protections.missed(scripts.passages, options, variables))
    unapplied += java_protections.assigned_variables(scripts.passages)

    applied: list[Option] = []
    for option in _last_of_each_name(options):
        if java_protections.is_protection(option.key):
            # A value is final if the scripts end with it, whether or not their conditions hold.
            is_final = all(option.key in end and end[option.key].value == option.value for end in (at_end, sure_at_end))
            is_sure = is_final or option in of_environ or _only_repeats(option, of_environ, rivals)
            if doubt := java_protections.doubt_about(option, rivals, is_sure=is_sure):
                unapplied.append(doubt)
                continue
        elif note := _why_ignored(option):
            scripts.notes.append(f"{option.setting.label}: ignored, {note}")
            continue
        if option.value:
            applied.append(option)

    unapplied += java_protections.of_java_itself(applied)
    return applied, unapplied


def _only_repeats(option: Option, of_environ: Sequence[Option], rivals: Sequence[Option]) -> bool:
    """Whether the environment has this option too, and nothing gives it another value."""
    is_inherited = any(each.key == option.key for each in of_environ)
    return is_inherited and all(each.value == option.value for each in rivals if each.key == option.key)


def _read_scripts(scripts: Scripts, directory: Path) -> None:
    scripts.values["ZOOCFGDIR"] = scripts.sure_values["ZOOCFGDIR"] = str(directory)
    for name in names(Kind.SCRIPT):
        before = scripts.values["ZOOCFGDIR"]
        scripts.read(directory / name)
        after = scripts.values["ZOOCFGDIR"]
        if name == "zookeeper-env.sh" and after not in (before, str(directory)):
            scripts.read(Path(after, "java.env"))  # ZooKeeper's start script reads java.env from the new ZOOCFGDIR.
    if directory.is_relative_to(_DEBIAN_DIRECTORY):
        scripts.read(_DEBIAN_DEFAULTS, may_be_systemds=True)


def _assigned_options(scripts: Scripts, variables: Sequence[str], of_environ: Sequence[Option]) -> Iterator[Option]:
    """Yield the options that each assignment adds, even if a later one replaces it."""
    seen = {(option.key, option.value) for option in of_environ}
    for each in scripts.passages:
        if each.variable == "ZOO_LOG4J_PROP":
            yield Option(java_logging.ROOT_LOGGER, each.value, each.place)
        elif each.variable in variables:
            place = each.place._replace(is_sure=each.place.is_sure and each.value == each.sure_value)
            for option in options_in(each.value, place):
                # Skip an option that the line only inherits, as in JVMFLAGS="$JVMFLAGS ...".
                if (option.key, option.value) not in seen or f"{option.key}={option.value}" in each.text:
                    seen.add((option.key, option.value))
                    yield option


def _final_options(values: Mapping[str, str], variables: Sequence[str]) -> dict[str, Option]:
    """Return the options that `variables` hold when the scripts end. If a key is repeated, its last value wins."""
    options: list[Option] = []
    for name in variables:
        # Skip an argument file whose name is not known, for example because a condition chooses it.
        text = re.sub(rf"(@|-XX:VMOptionsFile=)\S*{UNKNOWN}", "", values.get(name, ""))
        options += options_in(text, Place(name, is_sure=False))
    return {option.key: option for option in options}


def _chosen_by_conditions(scripts: Scripts) -> Iterator[Option]:
    """Yield the options whose values depend on a condition, or on something else that only a shell can compute."""
    for each in scripts.passages:
        for key, value in properties.from_options(each.sure_value):
            if COMPUTED in value:
                yield Option(key, value, each.place)


def _computed_options(scripts: Scripts, variables: Sequence[str]) -> list[str]:
    """Return a warning for the first assignment in which only a shell could compute whole options."""
    for each in scripts.passages:
        if each.variable in variables and COMPUTED in each.value.split():
            return [f"{each.place}: the computed part of {each.variable} is ignored; write any settings into zoo.cfg"]
    return []


def _last_of_each_name(options: Sequence[Option]) -> list[Option]:
    """Return the last option with each key. An empty value is skipped, unless the option is a protection."""
    last: dict[str, Option] = {}
    for option in options:
        if option.value or java_protections.is_protection(option.key):
            last[option.key] = option
    return list(last.values())


def _why_ignored(option: Option) -> str:
    """Return why an option is ignored although the user may expect an effect, or "".

    Call this only for an option for which `java_protections.is_protection` is false.
    """
    if field_of(option.setting) is None:
        return ""
    if protections.is_protection(option.key):  # It lacks the prefix `zookeeper.`, so it counts only in a zoo.cfg.
        return f"as by Apache ZooKeeper; write {option.key} into zoo.cfg"
    # A value with an unknown part is ignored only if its line is conditional, or is outside scripts such as java.env.
    # Any other such value is passed on, so that its parser refuses it.
    is_indirect = not option.place.is_sure or Path(option.place.source).name not in names(Kind.SCRIPT)
    return "because only a shell could compute its value" if UNKNOWN in option.value and is_indirect else ""
