"""Decides on which hosts the client ports and the metrics port listen, where the settings leave that open.

A server listens on localhost, and its TLS port and its metrics port follow `--host`. With a zoo.cfg, an image's
variables or a server.N line, each port listens on every interface, as in ZooKeeper. An observer may lack the logins
that protect its ensemble, so only a host that is stated for it opens it, and not one that it finds beside a voter.
"""

from collections.abc import Mapping
from typing import Any, Final

from zkstore.net.listeners import ALL_INTERFACES, UNSET_HOST
from zkstore.server.config import image_variables
from zkstore.server.config.precedence import GatheredSettings
from zkstore.server.config.sources import PREFIX, RawSetting
from zkstore.server.config.validation import describe

_HOSTS: Final = ("client_host", "secure_client_host", "metrics_host")


def defaults(values: Mapping[str, Any], *, is_open: bool) -> dict[str, str]:
    """Return the host of each port, for the case that `values` has none."""
    return dict.fromkeys(_HOSTS, ALL_INTERFACES if is_open else values.get("client_host", UNSET_HOST))


def is_in_file(given: RawSetting, gathered: GatheredSettings) -> bool:
    """Return whether the setting comes from the configuration file."""
    return any(given in source.given for source in gathered.sources if source.where == str(gathered.path))


def drop_inherited(winners: dict[str, RawSetting], warnings: list[str]) -> None:
    """Remove the hosts that an observer has neither from its flags nor from its ZKSTORE_* variables."""
    for name in (*_HOSTS, "admin_host"):
        given = winners.get(name)
        # The image's probes need the HTTP port, which gives other machines no znodes without a login.
        if given is not None and not given.label.startswith(("--", PREFIX, image_variables.DEFAULT_HTTP_HOST_LABEL)):
            del winners[name]
            warnings.append(f"{describe(given)}: an observer ignores it; give --{name.replace('_', '-')} instead")
