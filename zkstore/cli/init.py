"""`zkstore init`: writes the files of a secured ensemble, and says how to put them in place.

The `Folder` is the directory of --dir. Its `inventory` lists the ensemble's servers and clients, and `former` is the
inventory from before this run. `changed` names the files and subfolders that this run has written.
"""

import argparse
from collections.abc import Iterator, Sequence
from datetime import timedelta
from pathlib import Path
from shlex import quote
from typing import Final

from zkstore.cli.common import parsing, terminal
from zkstore.cli.common.parsing import Parser
from zkstore.client.connect_string import PORT
from zkstore.errors import ConfigError, StorageError
from zkstore.provisioning import wheels
from zkstore.provisioning.folder import BROWSER, PROMETHEUS, Folder, client_folder, opened
from zkstore.provisioning.inventory import PODS, PROGRAM, SUPER, Inventory, parse_host
from zkstore.provisioning.keys import FORMER_LOGIN, LOGIN
from zkstore.provisioning.server_files import DEPLOYER
from zkstore.provisioning.server_folders import KUBERNETES, KUBERNETES_BOTH_SECRETS, KUBERNETES_SECRET, server_folder
from zkstore.provisioning.wheels import FORMER_WHEELS, WHEELS

_EPILOG: Final = """\
Each HOST gets a folder with the program, zoo.cfg, myid, the ensemble's secret, a certificate, a systemd unit and a
backup timer. All ports speak TLS, clients need a certificate, and only the user super may change /. The command
contacts no machine: the script deploy.sh, which it writes, does that. `zkstore manual service` has the steps.

Exit code 0: the files are written; 1: the folder cannot be used; 2: wrong usage; 3: the files are written, but a
server's settings prevent --revoke from taking effect there.

examples:
  zkstore init zk1 zk2 zk3
  zkstore init --client shop
  zkstore init --upgrade
  zkstore init --replace zk3 zk4
  zkstore init --revoke shop
  zkstore init --rotate secret password
  zkstore init --kubernetes default
"""
_LIFETIME: Final = timedelta(days=730)
_LIFETIME_DAYS_MAX: Final = 3650
# Apple's systems refuse a server certificate that is valid for more than 825 days. Ours are backdated by one day.
_APPLES_LIFETIME_MAX: Final = timedelta(days=824)
_LATER: Final = ("add", "remove", "replace", "renew", "revoke", "rotate", "upgrade")
"""The options that change an existing ensemble."""
_STOP: Final = "sudo systemctl disable --now zkstore zkstore-backup.timer"


def main(arguments: list[str]) -> int:
    parser = _parser()
    options = parser.parse(arguments)
    is_new = bool(options.hosts) or options.kubernetes is not None
    _check_mode(parser, options, is_new=is_new)
    _check_combinations(parser, options)

    try:
        aliases = _hosts(options.alias)
        new = _new_inventory(options) if is_new else None
        program = wheels.read(options.wheels) if options.wheels else None
        with opened(options.dir, new, options.valid_for or _LIFETIME, recovers=options.recover) as folder:
            folder.inventory.aliases = list(dict.fromkeys([*folder.inventory.aliases, *aliases]))
            _set_program(folder, options, program, is_new)
            _change(folder, options)
            changed = folder.save(renews=options.renew)
    except (ConfigError, StorageError) as error:
        terminal.print_error(f"zkstore init: {error}")
        return 2 if isinstance(error, ConfigError) else 1
    terminal.print_text("\n\n".join(_next_steps(folder, changed, options, is_new)))
    return 3 if options.revoke and not folder.enforces_revocations else 0


def _check_mode(parser: Parser, options: argparse.Namespace, *, is_new: bool) -> None:
    """Exit with a usage error unless the options ask for one of: a new ensemble, a change, or a recovery."""
    later = [f"--{name}" for name in _LATER if getattr(options, name)]
    if options.hosts and options.hosts[0] in _LATER:
        parser.error(f"{options.hosts[0]} would name a new host; did you mean --{options.hosts[0]}?")
    if is_new and later:
        parser.error(f"{later[0]} is for an ensemble that exists; do not name its hosts again")
    if options.recover and (is_new or later):
        parser.error("--recover finds the hosts in the servers' files; make other changes in a separate run")
    if not is_new:
        _refuse_options_for_new(parser, options)
    has_task = any((is_new, later, options.recover, options.client, options.alias, options.wheels))
    if not has_task:
        if options.valid_for:
            parser.error("--valid-for is for new certificates; add --renew to replace all, or --client NAME")
        parser.error("name the hosts of a new ensemble, such as zk1 zk2 zk3; or use --add, --client or --renew")


def _refuse_options_for_new(parser: Parser, options: argparse.Namespace) -> None:
    """Exit with a usage error that says which setting does the same for an ensemble that exists."""
    if options.plain_port:
        parser.error(
            f"--plain-port is only for a new ensemble. In one that exists, add the line clientPort={PORT} to the"
            f" zoo.cfg of each server's folder in {options.dir}, and deploy. Anybody who reaches that port can list /,"
            " and use each znode whose ACL is open"
        )
    if options.program:
        parser.error(
            "--program is only for a new ensemble. In one that exists, `zkstore init --upgrade` or --wheels DIR gives"
            " the servers another release; see `zkstore manual upgrade`"
        )


def _check_combinations(parser: Parser, options: argparse.Namespace) -> None:
    if options.client_dir and not options.client:
        parser.error("--client-dir belongs to --client")
    if (options.program or options.wheels) and options.kubernetes:
        parser.error("--program and --wheels are for systemd; on Kubernetes, the image has the program")
    if options.program and options.wheels:
        parser.error("--program is for hosts that have zkstore already, so they need no --wheels")
    if "secret" in options.rotate and (options.add or options.remove or options.replace):
        parser.error("change the servers first, and deploy that; then use --rotate secret")


def _set_program(folder: Folder, options: argparse.Namespace, given: wheels.Wheels | None, is_new: bool) -> None:
    """Choose the wheels from which the hosts install zkstore. They come from --wheels or from this installation."""
    if given or options.upgrade:
        # The servers' folders contain the wheels, unless the ensemble was made with --program or --kubernetes.
        is_carried = folder.inventory.program == PROGRAM and not folder.inventory.namespace
        folder.set_program(given or (wheels.installed() if is_carried else None))
    elif is_new and not (options.program or options.kubernetes):
        try:
            folder.set_program(wheels.installed())
        except ConfigError as error:
            folder.warnings.append(f"The folders lack the program: {error}")


def _change(folder: Folder, options: argparse.Namespace) -> None:
    folder.inventory.add_servers(_hosts(options.add))
    folder.remove_servers(_hosts(options.remove))
    for old, new in options.replace:
        folder.replace_server(parse_host(old), parse_host(new))
    for word in options.revoke:
        folder.revoke(word)
    if "secret" in options.rotate:
        folder.rotate_secret()
    if "password" in options.rotate:
        folder.rotate_password()
    for name in options.client:
        folder.add_client(name, options.client_dir)


def _hosts(words: Sequence[str]) -> list[str]:
    """Parse hosts separated by commas or spaces. An empty word is passed on, so that `parse_host` rejects it."""
    return [parse_host(each) for word in words for each in word.replace(",", " ").split() or [word]]


def _new_inventory(options: argparse.Namespace) -> Inventory:
    program = options.program or PROGRAM
    inventory = Inventory(namespace=options.kubernetes, has_plain_port=options.plain_port, program=program)
    inventory.add_servers(_hosts(options.hosts or PODS))
    for name in options.client:
        inventory.add_client(name, options.client_dir)
    return inventory


# --- what to do next ------------------------------------------------------------------------------


def _next_steps(folder: Folder, changed: Sequence[str], options: argparse.Namespace, is_new: bool) -> Iterator[str]:
    yield from _what_was_written(folder, changed, options, is_new)
    yield from _deployment_steps(folder, changed, options, is_new)
    yield from _client_steps(folder, changed, options.client, is_new)
    yield from _closing_notes(folder, options)


def _what_was_written(
    folder: Folder, changed: Sequence[str], options: argparse.Namespace, is_new: bool
) -> Iterator[str]:
    inventory = folder.inventory
    yield f"Wrote {', '.join(changed) or 'nothing'} in {folder.path}."
    if folder.revoked:
        yield f"Revoked the certificates of {', '.join(folder.revoked)}. This takes effect once you deploy it."
    if replaced := [name for name in options.client if client_folder(name) in folder.revoked]:
        yield f"Before you deploy, give these clients their new folders, or they lose access: {', '.join(replaced)}."
    if is_new or options.recover:
        yield f"{folder.path} has the authority's key and super's password. Keep it to yourself, and keep a copy."
    elif changed:
        yield f"Update your copy of {folder.path}: an older one lacks this change."
    if is_new and inventory.has_plain_port:
        yield f"Port {PORT} has no TLS. Anybody who reaches it can list /, and use each znode whose ACL is open."
    count = len(inventory.servers)
    if count % 2 == 0 and (is_new or count != len(folder.former.servers)):
        yield f"{count} servers survive no more failures than {count - 1}; an odd number is usual."


def _deployment_steps(
    folder: Folder, changed: Sequence[str], options: argparse.Namespace, is_new: bool
) -> Iterator[str]:
    inventory = folder.inventory
    if KUBERNETES in changed:
        yield _kubernetes_steps(folder, is_new, options)
        if "password" in options.rotate or options.recover:
            source = quote(f"--from-file=super.auth={folder.path / LOGIN}")
            yield _commands(
                "If the chart makes backups, give them the new password in their Secret (backup.loginSecret)",
                f"kubectl -n {inventory.namespace} create secret generic zkstore-super {source}"
                " --dry-run=client -o yaml | kubectl replace -f -",
            )
    elif any(server_folder(host) in changed for host in inventory.servers):
        yield from _host_steps(folder, changed, options, is_new)


def _client_steps(folder: Folder, changed: Sequence[str], new_clients: Sequence[str], is_new: bool) -> Iterator[str]:
    inventory = folder.inventory
    profile = quote(str(folder.path.absolute() / client_folder(SUPER)))
    if is_new and not inventory.namespace:
        yield _commands("Check the result", f"export ZKSTORE_PROFILE={profile}", "zkstore status --wait 1m")
    for name in new_clients:
        shell = f"zkstore shell --profile {profile}"
        create = f"create /{name} '' x509:CN={name}:cdrwa"
        if inventory.namespace:  # The pods' names mean nothing outside the cluster.
            shell = f"kubectl -n {inventory.namespace} exec -i {PODS[0]} -- zkstore shell --auth-file -"
            create += f" < {quote(str(folder.path / LOGIN))}"
        yield _commands(
            f"Give {folder.path / client_folder(name)} to that client. For a znode of its own, run", f"{shell} {create}"
        )

    if new_clients:
        yield f"Over HTTPS, a client needs port 8080, and trusts the {BROWSER} in its folder (`zkstore manual http`)."

    others = [name for name in inventory.clients if name not in (SUPER, *new_clients)]
    if stale := [client_folder(name) for name in others if folder.has_new_files_for(name)]:
        yield f"Give these folders to their clients again: {', '.join(stale)}."
    if not is_new and (stale := [name for name in (PROMETHEUS, BROWSER) if name in changed]):
        yield f"If you use {' or '.join(stale)}, load it again."


def _closing_notes(folder: Folder, options: argparse.Namespace) -> Iterator[str]:
    if "password" in options.rotate:
        yield f"Each server takes super's new password at its restart. It is in {folder.path / LOGIN}."
        if not folder.inventory.namespace:
            yield f"Until then, log in with --auth-file {quote(str(folder.path / FORMER_LOGIN))}."
    if options.valid_for and not folder.has_new_certificates:
        yield "--valid-for had no effect, because this run has issued no certificate. --renew replaces all of them."
    elif options.valid_for and options.valid_for > _APPLES_LIFETIME_MAX:
        yield f"Apple's systems refuse a server's certificate that is valid for more than {_APPLES_LIFETIME_MAX.days}d."
    yield from (f"warning: {text}." for text in dict.fromkeys(folder.warnings))


def _commands(heading: str, *lines: str) -> str:
    return f"{heading}:\n\n" + "\n".join(f"  {line}" for line in lines)


def _host_steps(folder: Folder, changed: Sequence[str], options: argparse.Namespace, is_new: bool) -> Iterator[str]:
    inventory = folder.inventory
    former = folder.former
    if WHEELS in changed:
        back = ""
        if FORMER_WHEELS in changed:
            back = f" To roll back, use --wheels {quote(str(folder.path / FORMER_WHEELS))}."
        yield f"The servers' folders carry {wheels.describe(folder.program)}.{back}"
    elif not folder.program and (is_new or options.add or options.replace):
        otherwise = ", or run `zkstore init --upgrade`" if inventory.program == PROGRAM and not is_new else ""
        yield f"Install zkstore as {inventory.program} on each new host{otherwise}."
    for old, new in ((parse_host(old), parse_host(new)) for old, new in options.replace):
        if old != new:
            check = f"sudo zkstore status --ok-to-stop {former.servers.get(old, old)}"
            yield f"If {old} still runs, deploy.sh stops it. To do that yourself: ssh -t {old} '{check} && {_STOP}'"
    path = folder.path.absolute() if str(folder.path).startswith("-") else folder.path
    yield _commands("Run", f"sh {quote(str(path / DEPLOYER))}")
    if gone := [host for host in former.servers if host not in inventory.servers and options.remove]:
        yield _commands(
            "When that has worked, and unless the host is dead, run", *(f"ssh -t {host} {_STOP}" for host in gone)
        )
    if options.remove or options.replace:
        yield "The old machine knows the servers' secret. If others can access it, also use --rotate secret."
    if options.recover:
        yield "Then give each client a new folder, as `zkstore manual recovery` shows."


def _kubernetes_steps(folder: Folder, is_new: bool, options: argparse.Namespace) -> str:
    secret = quote(str(folder.path / KUBERNETES_SECRET))
    count = len(folder.inventory.servers)
    apply = f"kubectl -n {folder.inventory.namespace} apply -f tools/image/kubernetes.yaml"
    if is_new:  # `create` refuses to replace the Secret of an ensemble that already runs in this namespace.
        heading = f"Name your image in the manifest, with `replicas: {count}` (`zkstore manual container`). Then run"
        return _commands(heading, f"kubectl create -f {secret} &&", apply) + _with_helm("install", count)
    replace = f"kubectl replace -f {secret}"
    rollout = f"kubectl -n {folder.inventory.namespace} rollout"
    restart = f"{rollout} restart statefulset zkstore &&"
    wait = f"{rollout} status statefulset zkstore"
    if "secret" in options.rotate:  # The pods must accept both secrets until all have the new one.
        both = f"kubectl replace -f {quote(str(folder.path / KUBERNETES_BOTH_SECRETS))}"
        return _commands("Run", f"{both} &&", restart, f"{wait} &&", f"{replace} &&", restart, wait)
    if folder.inventory.servers == folder.former.servers:
        if folder.has_new_settings:
            return _commands("Run", f"{replace} &&", restart, wait)
        return _commands("Run", replace)
    heading = f"Set `replicas: {count}` in the manifest. Then run"
    return _commands(heading, f"{replace} &&", f"{apply} &&", restart, wait) + _with_helm("upgrade", count)


def _with_helm(command: str, count: int) -> str:
    return f"\n\nWith the chart, set `replicas: {count}` in your values, and use `helm {command}` for `kubectl apply`."


# --- arguments ------------------------------------------------------------------------------------


def _lifetime(word: str) -> timedelta:
    days = parsing.duration(word, "d")
    if not 1 <= days <= _LIFETIME_DAYS_MAX:
        raise argparse.ArgumentTypeError(f"{word!r} is not between 1d and {_LIFETIME_DAYS_MAX}d")
    return timedelta(days=days)


def _parser() -> Parser:
    parser = Parser(
        "init", "Write the files of a secured ensemble, or of one server.", epilog=_EPILOG, usage="[HOST...] [options]"
    )
    parser.add_argument(
        "hosts", nargs="*", metavar="HOST", help="the name or IP address by which clients and servers reach it"
    )
    parser.add_argument(
        "--dir", "--output", type=Path, default="ensemble", help="the folder for all files (default: %(default)s)"
    )
    parser.add_argument(
        "--client", action="append", default=[], metavar="NAME", help="issue a client's certificate and settings"
    )
    parser.add_argument(
        "--client-dir", default="", metavar="DIR", help="where that client will keep its folder, for kazoo and Java"
    )
    parser.add_argument(
        "--alias", action="append", default=[], metavar="HOST", help="a further name for all servers' certificates"
    )
    parser.add_argument(
        "--valid-for",
        type=_lifetime,
        metavar="DURATION",
        help=f"how long the certificates of this run last (default: {_LIFETIME.days}d)",
    )
    parser.add_argument(
        "--wheels",
        type=Path,
        metavar="DIR",
        help="install zkstore from these wheels, for other platforms or another release",
    )
    new = parser.add_argument_group("for a new ensemble")
    new.add_argument("--plain-port", action="store_true", help=f"also open port {PORT}, for programs without TLS")
    new.add_argument("--program", metavar="PATH", help="install no program: the hosts have zkstore at this path")
    new.add_argument("--kubernetes", metavar="NAMESPACE", help="write the Secret for the manifest's pods instead")
    later = parser.add_argument_group("later")
    members = later.add_mutually_exclusive_group()
    members.add_argument("--add", nargs="+", action="extend", default=[], metavar="HOST", help="add servers")
    members.add_argument("--remove", nargs="+", action="extend", default=[], metavar="HOST", help="remove servers")
    members.add_argument(
        "--replace", nargs=2, action="append", default=[], metavar=("OLD", "NEW"), help="replace a host, dead or alive"
    )
    later.add_argument("--renew", action="store_true", help="renew the certificates of all servers and clients")
    later.add_argument(
        "--revoke",
        nargs="+",
        action="extend",
        default=[],
        metavar="NAME",
        help="revoke the certificates of a client or host",
    )
    later.add_argument(
        "--rotate",
        nargs="+",
        action="extend",
        default=[],
        choices=("secret", "password"),
        help="make a new secret for the servers, or a new password for super",
    )
    later.add_argument("--upgrade", action="store_true", help="upgrade the servers to this zkstore")
    later.add_argument("--recover", action="store_true", help="rebuild a lost folder from the servers' files")
    return parser
