"""Declares a setting as a dataclass field that also carries its zoo.cfg key, its parser and its help."""

from contextlib import suppress
from dataclasses import field, fields
from enum import Enum
from inspect import get_annotations
from typing import Any, NamedTuple

from zkstore.common import durations
from zkstore.settings.plain import ValueParser


class Setting(NamedTuple):
    """The description of one setting.

    Attributes:
        field: the attribute's name. The key in a TOML file, the flag (`--client-port`) and the environment variable
            (`ZKSTORE_CLIENT_PORT`) are derived from it, so it cannot change after a release.
        key: the name in a zoo.cfg.
        secret: the value is kept out of messages and of `repr`.
        several: the values of `key.1`, `key.2` and so on are combined.
    """

    field: str
    default: object
    key: str
    parse: ValueParser
    help: str
    secret: bool
    several: bool

    def without_unit(self, text: str) -> str:
        """Convert a duration such as `2s` to a plain number, in the unit that the field's name contains.

        Any other text is returned unchanged.
        """
        for unit in {"ms", "hours", "days"}.intersection(self.field.split("_")):
            with suppress(ValueError):
                return f"{durations.parse(text, unit):.9f}".rstrip("0").rstrip(".")
        return text

    @property
    def default_text(self) -> str:
        """The default as a user would write it, or "" if there is none."""
        match self.default:
            case None:
                return ""
            case bool(value):
                return str(value).lower()
            case frozenset(items) | tuple(items):
                # The member TLSv1_2 is written TLSv1.2.
                names = (item.name.replace("_", ".") if isinstance(item, Enum) else item for item in items)
                return ",".join(sorted(names))
            case value:
                return str(value.value if isinstance(value, Enum) else value)


def setting[T](
    default: T, key: str, parse: ValueParser, text: str, *, secret: bool = False, several: bool = False
) -> T:
    """Return a dataclass field that is a setting. Like `dataclasses.field`, it has the type of its default."""
    declared = {"key": key, "parse": parse, "help": text, "secret": secret, "several": several}
    return field(default=default, repr=not secret, metadata=declared)


def settings_of(cls: type[Any]) -> tuple[Setting, ...]:
    """Return the settings that a dataclass declares, in the order of its fields."""
    return tuple(Setting(each.name, each.default, **each.metadata) for each in fields(cls) if each.metadata)


def values_for(part: type[Any], *sources: object) -> dict[str, Any]:
    """Return the values for the fields of the class `part`, from the sources' attributes of the same names.

    A field that no source has is left out. If several sources have it, the last one wins.
    """
    names = [name for base in part.__mro__ for name in get_annotations(base)]
    return {name: getattr(each, name) for each in sources for name in names if hasattr(each, name)}
