"""Finds the protections in Kafka's variables when the server does not read those variables.

KAFKA_OPTS may belong to a broker on the same machine, so its options cannot simply be applied. But it may also have
been copied from the unit that started ZooKeeper, so they must not vanish in silence.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from zkstore.errors import ConfigError
from zkstore.server.config import image_variables, protections
from zkstore.server.config.image_variables import Kind
from zkstore.server.config.java_arguments import Option, options_in_word
from zkstore.server.config.protections import PREFIX, Unapplied
from zkstore.server.config.script_files import Place
from zkstore.server.config.sources import RawSetting
from zkstore.server.config.validation import field_of
from zkstore.server.config.value_cleanup import split_words

_ADVICE: Final = (
    "Kafka's variables are read only beside a .properties file. If the variable is meant for this server, move its"
    " options to SERVER_JVMFLAGS; if it is a broker's, remove it from this server's environment"
)


def unread_demands(environ: Mapping[str, str], applied: Iterable[RawSetting], warnings: list[str]) -> list[Unapplied]:
    """Return the options that demand a login or TLS, and warn of other protections. Skip those that are `applied`."""
    already_set = {field_of(given) or given.key for given in applied}
    demands = []
    for option in _last_options(environ, warnings):
        given = option.setting
        # Without the prefix, an option is Java's own, such as the JAAS file that most brokers have.
        if not option.key.startswith(PREFIX) or (field_of(given) or given.key) in already_set:
            continue
        if _is_demand(given):
            demands.append(Unapplied(field_of(given), f"{given.label}: it would protect the server, but {_ADVICE}"))
        elif protections.is_protection(option.key) or option.key == f"{PREFIX}requireClientAuthScheme":
            warnings.append(f"{given.label}: ignored, because {_ADVICE}")
    return demands


def _is_demand(given: RawSetting) -> bool:
    is_for_http = field_of(given) in ("admin_needs_client_auth", "admin_force_https")
    return image_variables.asks_for_login_or_tls(given) or (is_for_http and protections.is_strictest(given))


def _last_options(environ: Mapping[str, str], warnings: list[str]) -> Iterable[Option]:
    last: dict[str, Option] = {}
    for name in image_variables.names(Kind.KAFKA_OPTIONS):
        for word in split_words(environ.get(name, "")):
            try:
                last |= {each.key: each._replace(place=Place(name)) for each in options_in_word(word, Place(name))}
            except ConfigError as error:  # A broker's argument file need not be readable for this user.
                warnings.append(str(error))
    return last.values()
