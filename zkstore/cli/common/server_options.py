"""The options by which every command names its servers and logs in.

A flag overrides an environment variable, and a variable overrides the profile that ZKSTORE_PROFILE names. A profile is
a client's folder from `zkstore init`. With `--profile`, the variables are ignored, as they may describe other servers.
"""

from __future__ import annotations

import argparse
import os
import shlex
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from zkstore.cli.common import credentials, tls_flags
from zkstore.cli.common.parsing import Parser
from zkstore.client import auth_file, connect_string
from zkstore.client import profile as profiles
from zkstore.client.chroot import Chroot
from zkstore.client.profile import Profile
from zkstore.errors import ConfigError
lazy from zkstore.control import local_servers
lazy from zkstore.model.acl import OWNER_SCHEME
lazy from zkstore.net.local_sockets import listens_on_loopback

VARIABLE: Final = "ZKSTORE_SERVER"

LOCALHOST: Final = "localhost:2181"
THIS_MACHINE: Final = "the servers on this machine"

_LOCAL_TLS: Final = (f"localhost:{profiles.TLS_PORT}", f"127.0.0.1:{profiles.TLS_PORT}")


def add_arguments(
    parser: Parser,
    default: str = "",
    *,
    aliases: Sequence[str] = (),
    is_positional: bool = False,
    has_chroot: bool = False,
    is_online: Callable[[argparse.Namespace], object] = lambda _: True,
) -> None:
    """Add `--server`, `--profile`, and the options of `credentials` and `tls_flags`.

    After parsing, `options.server` is a connect string or None. `options.servers` is a list that holds that string, or
    is empty. `options.is_server_named` says whether the string comes from the command line. If it does not,
    `options.dropped_chroot` is the chroot of the variable or the profile that the string lacks, or "".

    Args:
        default: the servers to use if the user names none. It is LOCALHOST, or THIS_MACHINE for a command that finds
            the local servers itself, or "" for no default.
        is_positional: the servers may also be the last arguments.
        has_chroot: the command takes znode paths, to which the chroot of a variable or a profile applies.
        is_online: whether a run without `--server` talks to servers. If not, variables and the profile are ignored.
    """
    if is_positional:
        parser.add_argument("servers", nargs="*", default=[], metavar="HOST:PORT,...", help="the same as --server")
    group = parser.add_argument_group("servers and login")
    chroot_text = ", and perhaps a /chroot" if has_chroot else ""
    default_text = f", or {default}" if default else ""
    group.add_argument(
        "-server",
        "--server",
        *aliases,
        metavar="HOST:PORT,...",
        help=f"client addresses{chroot_text} (default: {VARIABLE}, or the profile's{default_text})",
    )
    _add_login(group)

    def complete(options: argparse.Namespace) -> None:
        if is_positional and options.servers:
            if options.server is not None:
                parser.error(f"name the servers once: by --server, or as {options.servers[0]!r}; commas join them")
            options.server = ",".join(each.strip(",") for each in options.servers)
        options.is_server_named = options.server is not None
        options.dropped_chroot = ""
        if options.is_server_named or is_online(options):
            try:
                _fill_in(options, default, has_chroot)
            except ConfigError as error:
                parser.exit(2, f"{parser.prog}: {error}\n")
        options.servers = [] if options.server is None else [options.server]

    parser.after_parsing.append(complete)


def require_inside_chroot(parser: Parser, options: argparse.Namespace, path: str, flag: str = "") -> None:
    """Exit if `path`, a server's own path that the option `flag` gave, is outside the variable's or profile's chroot.

    The shell's commands call another znode by that path, so the user has probably meant that one.
    """
    chroot = options.dropped_chroot
    if options.server is None:  # A preview from files must refuse what its writes would refuse.
        with suppress(ConfigError):
            _, chroot = _split_chroot(_configured_server(*_environment(options)))
    if not path.startswith("/") or Chroot(chroot).contains(path.encode("utf-8", "surrogateescape")):
        return
    meant = f"{flag} {shlex.quote(chroot + path.rstrip('/'))}".lstrip()
    parser.exit(
        2,
        f"{parser.prog}: {path} is outside the chroot {chroot} of {VARIABLE} or your profile, because this command"
        f" takes the server's own paths. Write {meant}. If you do mean {path}, add --server HOST:PORT\n",
    )


def add_login_arguments(parser: Parser) -> None:
    """Add the options for logging in, to a command whose source may be a server's address. See `login_at`."""
    _add_login(parser.add_argument_group("login, if the source is a running server"))
    parser.set_defaults(auth=credentials.Identities())  # A mistake in the variable must not stop a job on files.


def _add_login(group: argparse._ActionsContainer) -> None:
    group.add_argument(
        "--profile",
        metavar="PATH",
        help=f"a client's folder from `zkstore init`, with servers and login (default: {profiles.VARIABLE})",
    )
    credentials.add_argument(group)
    tls_flags.add_arguments(group)


def login_at(servers: str, options: argparse.Namespace) -> argparse.Namespace:
    """Return a copy of the options for `servers`, completed by the variables and the profile. Raises ConfigError."""
    login = argparse.Namespace(**vars(options) | {"server": servers})
    login.auth = login.auth or credentials.from_variable()
    _fill_in(login, "", has_chroot=False)
    return login


def no_login_at(servers: str, options: argparse.Namespace) -> argparse.Namespace:
    """Return a copy of the options for `servers`, without the login and the TLS files, which are for other servers."""
    unset = dict.fromkeys(("profile", "ca", "cert", "key", "properties"))
    return argparse.Namespace(
        **vars(options) | unset | {"server": servers, "auth": credentials.Identities(), "tls": False}
    )


def _fill_in(options: argparse.Namespace, default: str, has_chroot: bool) -> None:
    """Take what the command line lacks from the variables and the profile. Raises ConfigError."""
    variables, profile = _environment(options)
    name = options.profile or variables.get(profiles.VARIABLE)

    if options.server is None:
        options.server = _configured_server(variables, profile)
        if not has_chroot:
            options.server, options.dropped_chroot = _split_chroot(options.server)
    uses_localhost = options.server is None and default == LOCALHOST
    guesses_tls = uses_localhost and not name and not _has_tls_options(options, variables) and _has_only_tls_here()
    if uses_localhost:
        options.server = _LOCAL_TLS[0] if guesses_tls else profile.local_server

    _fill_in_ports(options, profile)
    _fill_in_tls(options, variables, profile)
    _fill_in_login(options, profile)

    # The local TLS port needs a certificate. If the user has given neither a profile nor TLS options, try the server's
    # own files. A command with the default THIS_MACHINE finds its own way to the local servers.
    is_local = default != THIS_MACHINE and options.server in _LOCAL_TLS
    if is_local and not name and not tls_flags.may_request_tls(options):
        _log_in_at_local_tls_port(options, is_guessed=guesses_tls)


def _environment(options: argparse.Namespace) -> tuple[Mapping[str, str], Profile]:
    """Return the variables and the profile that apply. Raises ConfigError."""
    if options.profile == "":  # A script's `--profile "$UNSET"` must not fall back to another ensemble.
        raise ConfigError("--profile is empty; name a client's folder that `zkstore init` wrote")
    variables: Mapping[str, str] = {} if options.profile else os.environ
    name = options.profile or variables.get(profiles.VARIABLE)
    return variables, profiles.load(name) if name else Profile(Path())


def _has_tls_options(options: argparse.Namespace, variables: Mapping[str, str]) -> bool:
    return bool(tls_flags.may_request_tls(options) or variables.get("ZKSTORE_CA") or variables.get("ZKSTORE_CERT"))


def _fill_in_ports(options: argparse.Namespace, profile: Profile) -> None:
    if options.server and profile.server:  # A bare host name gets the port that the profile has for it.
        by_host = {each.host: str(each) for each in connect_string.parse(profile.server).addresses}
        options.server = ",".join(by_host.get(each, each) for each in options.server.split(","))
    if "admin_port" in options:
        options.admin_port = options.admin_port or profile.admin_port


def _log_in_at_local_tls_port(options: argparse.Namespace, *, is_guessed: bool) -> None:
    """Log in as the server's owner. If that fails at a port that the user has not chosen, raise ConfigError."""
    is_owner = log_in_as_owner(options, "localhost", profiles.TLS_PORT, only_tls=True)
    if is_guessed and not is_owner:
        raise ConfigError(
            f"this machine listens at port {profiles.TLS_PORT} and not at {connect_string.PORT}, so its server probably"
            " speaks only TLS. If so, run this with sudo, or name a client's folder with --profile. If not, add"
            f" --server {options.server}"
        )


def _configured_server(variables: Mapping[str, str], profile: Profile) -> str | None:
    return variables.get(VARIABLE, "").strip() or profile.server


def _split_chroot(server: str | None) -> tuple[str | None, str]:
    """Return the servers without their chroot, and the chroot."""
    if not server or server.startswith(("http://", "https://")):
        return server, ""
    parsed = connect_string.parse(server)
    return str(parsed._replace(chroot="")) if parsed.chroot else server, parsed.chroot


def _fill_in_login(options: argparse.Namespace, profile: Profile) -> None:
    """Use the profile's credentials, unless a flag or the variable takes precedence. Raises ConfigError."""
    if options.auth.is_from_flag or (options.auth and not options.profile):
        return
    options.auth = credentials.Identities(profile.auth, is_from_flag=False)
    if profile.auth:
        auth_file.warn_if_readable_by_others(profile.path.stat(), str(profile.path), credentials.warn)
        if profile.tls and "http://" in (options.server or "").lower():
            raise ConfigError(f"http:// would send the password of {profile.path} in the clear; write https://")


def _has_only_tls_here() -> bool:
    """Return whether this machine listens on the TLS port but not the plain one, as after `zkstore init`."""
    # The usual port comes first: finding a listener is quick, but ruling one out reads all sockets of the machine.
    return not listens_on_loopback(connect_string.PORT) and listens_on_loopback(profiles.TLS_PORT)


def log_in_as_owner(options: argparse.Namespace, host: str, port: int, *, only_tls: bool = False) -> bool:
    """Put a local server's own TLS files into the options. If the options have no login, add the server's token.

    A server's owner is a user who can read the token in its data directory. The token grants the superuser's rights.
    Return False if this user owns no server at that address.
    """
    for server in local_servers.owned_at(host, port):
        _, secure_port = server.addresses.secure or ("", 0)
        is_tls = server.addresses.tls_files and secure_port == port
        if is_tls or (not only_tls and port in server.addresses.client_ports):
            if is_tls:
                vars(options).update(server.addresses.tls_files)
            if not options.auth:
                options.auth = credentials.Identities([(OWNER_SCHEME, server.token.encode())], is_from_flag=False)
            return True
    return False


def only_local_server(parser: Parser, advice: str, data_dir: Path | None = None) -> str:
    """Return the address of this user's only local server or ensemble, or of the server that uses `data_dir`.

    If there is none, or there are several, end with a usage error that gives `advice`.
    """
    servers = [each for each in local_servers.running() if data_dir is None or each.data_dir == data_dir]
    groups = local_servers.by_ensemble(servers)
    found = [each.client_address(is_secure=not each.addresses.plain) for each, *_ in groups]
    names = [str(connect_string.Address(*address)) for address in found if address]
    if len(names) != 1:
        why = f"several servers run here ({', '.join(names)})" if names else "no server of yours was found here"
        if data_dir:
            why += f" for {data_dir}"
        parser.error(f"{why}; {advice}")
    return names[0]


def log_in_as_owner_by_default(options: argparse.Namespace) -> None:
    """Log in as the server's owner if the options have no login and name a single server, which this user owns."""
    if options.auth or options.profile or tls_flags.may_request_tls(options):
        return
    with suppress(ConfigError):  # The client reports an invalid address.
        first, *others = connect_string.parse(options.server).addresses
        if not others:  # A token is for one server only.
            log_in_as_owner(options, *first)


def _fill_in_tls(options: argparse.Namespace, variables: Mapping[str, str], profile: Profile) -> None:
    def file(name: str) -> Path | None:
        return Path(variables[name]) if variables.get(name) else None

    options.tls = options.tls or profile.tls
    if options.properties is not None:
        return
    options.ca = options.ca or file("ZKSTORE_CA") or profile.ca
    if options.cert is None:  # The profile's key is used only with the profile's certificate.
        cert = file("ZKSTORE_CERT")
        options.cert = cert or profile.cert
        options.key = options.key or file("ZKSTORE_KEY") or (None if cert else profile.key)
