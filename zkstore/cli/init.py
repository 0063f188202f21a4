"""`zkstore init`: writes the files of a secured ensemble, and says how to put them in place."""

from __future__ import annotations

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
from zkstore.provisioning.folder import (
    KUBERNETES,
    KUBERNETES_SECRET,
    LOGIN,
    Folder,
    client_folder,
    opened,
    server_folder,
)
from zkstore.provisioning.inventory import PODS, PROGRAM, SUPER, Inventory, parse_host
from zkstore.provisioning.server_files import INSTALLER

_EPILOG: Final = """\
Each HOST gets a folder with zoo.cfg, myid, the ensemble's secret, a certificate, a systemd unit and a backup timer.
All ports speak TLS, clients need a certificate, and only the user super may change /. The command contacts no machine,
and never replaces a key or a password. `zkstore manual service` has the steps.

Exit code 0: the files are written; 1: the folder cannot be used; 2: wrong usage.

examples:
  zkstore init zk1 zk2 zk3
  zkstore init --client shop
  zkstore init --add zk4 zk5
  zkstore init --renew
  zkstore init --kubernetes default
"""
_LIFETIME_DAYS_MAX: Final = 3650


def main(arguments: list[str]) -> int:
    parser = _parser()
    options = parser.parse(arguments)
    is_new = bool(options.hosts) or options.kubernetes is not None
    if is_new and (options.add or options.remove or options.renew):
        parser.error("--add, --remove and --renew are for an ensemble that exists; do not name its hosts again")
    if not is_new and (options.plain_port or options.program):
        parser.error("--plain-port and --program go with the hosts of a new ensemble; later, edit the servers' files")
    if not (is_new or options.add or options.remove or options.renew or options.client or options.alias):
        parser.error("name the hosts of a new ensemble, such as zk1 zk2 zk3; or use --add, --client or --renew")
    if options.client_dir and not options.client:
        parser.error("--client-dir belongs to --client")
    if options.program and options.kubernetes:
        parser.error("--program is for systemd; on Kubernetes, the image has the program")
    try:
        aliases = _hosts(options.alias)
        with opened(options.dir, _new_inventory(options) if is_new else None) as folder:
            inventory = folder.inventory
            inventory.add_servers(_hosts(options.add))
            inventory.remove_servers(_hosts(options.remove))
            inventory.aliases = list(dict.fromkeys([*inventory.aliases, *aliases]))
            for name in options.client:
                folder.add_client(name, options.client_dir)
            changed = folder.save(options.valid_for, renews=options.renew)
    except (ConfigError, StorageError) as error:
        terminal.print_error(f"zkstore init: {error}")
        return 2 if isinstance(error, ConfigError) else 1
    terminal.print_text("\n\n".join(_next_steps(folder, changed, options.client, is_new)))
    return 0


def _hosts(words: Sequence[str]) -> list[str]:
    return [parse_host(each) for word in words for each in word.replace(",", " ").split() or [word]]


def _new_inventory(options: argparse.Namespace) -> Inventory:
    program = options.program or PROGRAM
    inventory = Inventory(namespace=options.kubernetes, has_plain_port=options.plain_port, program=program)
    inventory.add_servers(_hosts(options.hosts or PODS))
    for name in options.client:
        inventory.add_client(name, options.client_dir)
    return inventory


# --- what to do next ------------------------------------------------------------------------------


def _next_steps(folder: Folder, changed: Sequence[str], new_clients: Sequence[str], is_new: bool) -> Iterator[str]:
    inventory = folder.inventory
    yield f"Wrote {', '.join(changed) or 'nothing'} in {folder.path}."
    if is_new:
        yield f"{folder.path} has the authority's key and super's password. Keep it to yourself, and keep a copy."
        if inventory.has_plain_port:
            yield f"Port {PORT} has no TLS. Anybody who reaches it can list /, and use each znode whose ACL is open."
    if (count := len(inventory.servers)) % 2 == 0 and (is_new or inventory.servers != folder.former.servers):
        yield f"{count} servers survive no more failures than {count - 1}; an odd number is usual."
    if KUBERNETES in changed:
        yield _kubernetes_steps(folder, is_new)
    elif hosts := [host for host in _in_order(folder) if server_folder(host) in changed]:
        first = f"Install zkstore as {inventory.program} on each new host (`zkstore manual service`). Then run"
        has_new = is_new or inventory.servers.keys() - folder.former.servers.keys()
        yield _commands(first if has_new else "Run", *_install_loop(folder, hosts))
        if gone := [host for host in folder.former.servers if host not in inventory.servers]:
            stop = "sudo systemctl disable --now zkstore zkstore-backup.timer"
            yield _commands("When all of that has worked, run", *(f"ssh -t {host} {stop}" for host in gone))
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
    others = [client_folder(name) for name in inventory.clients if name not in (SUPER, *new_clients)]
    if stale := [name for name in others if name in changed]:
        yield f"Give these folders to their clients again: {', '.join(stale)}."


def _commands(heading: str, *lines: str) -> str:
    return f"{heading}:\n\n" + "\n".join(f"  {line}" for line in lines)


def _in_order(folder: Folder) -> list[str]:
    """Return the hosts, new ones first. But new ones must not be a majority on their own, with an empty tree."""
    old = [host for host in folder.inventory.servers if host in folder.former.servers]
    new = [host for host in folder.inventory.servers if host not in old]
    return [*new[: len(old)], *old, *new[len(old) :]]


def _install_loop(folder: Folder, hosts: Sequence[str]) -> list[str]:
    name = server_folder("$host")
    target = '"[$host]:"' if any(":" in host for host in hosts) else "$host:"
    is_ambiguous = ":" in str(folder.path) or str(folder.path).startswith("-")  # for scp
    return [
        f"for host in {' '.join(hosts)}; do",
        f"  scp -rp {quote(str(folder.path.absolute() if is_ambiguous else folder.path))}/{name} {target} &&",
        f'  ssh -t $host "sudo sh {name}/{INSTALLER} && rm -r {name}" || break',
        "done",
    ]


def _kubernetes_steps(folder: Folder, is_new: bool) -> str:
    secret, count = quote(str(folder.path / KUBERNETES_SECRET)), len(folder.inventory.servers)
    apply = f"kubectl -n {folder.inventory.namespace} apply -f tools/image/kubernetes.yaml"
    if is_new:  # `create` refuses to replace the Secret of an ensemble that runs there.
        heading = f"Name your image in the manifest, with `replicas: {count}` (`zkstore manual container`). Then run"
        return _commands(heading, f"kubectl create -f {secret} &&", apply)
    replace = f"kubectl replace -f {secret}"
    if folder.inventory.servers == folder.former.servers:
        return _commands("Run", replace)
    rollout = f"kubectl -n {folder.inventory.namespace} rollout"
    restart = (f"{rollout} restart statefulset zkstore &&", f"{rollout} status statefulset zkstore")
    return _commands(f"Set `replicas: {count}` in the manifest. Then run", f"{replace} &&", f"{apply} &&", *restart)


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
    parser.add_argument("hosts", nargs="*", metavar="HOST", help="the name or IP address by which all reach a server")
    parser.add_argument("--dir", type=Path, default="ensemble", help="the folder for all files (default: %(default)s)")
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
        default="730d",
        metavar="DURATION",
        help="how long the certificates of this run last (default: %(default)s)",
    )
    new = parser.add_argument_group("for a new ensemble")
    new.add_argument("--plain-port", action="store_true", help=f"also open port {PORT}, for programs without TLS")
    new.add_argument("--program", metavar="PATH", help=f"where the hosts have zkstore (default: {PROGRAM})")
    new.add_argument("--kubernetes", metavar="NAMESPACE", help="write the Secret for the manifest's pods instead")
    later = parser.add_argument_group("later")
    members = later.add_mutually_exclusive_group()
    members.add_argument("--add", nargs="+", action="extend", default=[], metavar="HOST", help="add servers")
    members.add_argument("--remove", nargs="+", action="extend", default=[], metavar="HOST", help="remove servers")
    later.add_argument("--renew", action="store_true", help="renew the certificates of all servers and clients")
    return parser
