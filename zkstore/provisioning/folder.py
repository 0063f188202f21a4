"""The operator's folder, in which `zkstore init` keeps all files of an ensemble.

inventory.json   the servers and clients
private/         the authority's key, the password of the user `super`, and the ensemble's secret
wheels/          the program; former-wheels/ has its previous version
server-HOST/     the files for one server; on Kubernetes, kubernetes/ has the files for all servers
deploy.sh        installs the servers' folders on their hosts
client-NAME/     the files for one client
prometheus/      the files for Prometheus and Grafana
browser.pem      the authority for browsers and HTTP clients, which vouches only for the servers' names; each
                 client's folder has a copy
"""

import fcntl
import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import timedelta
from pathlib import Path
from typing import Final

from zkstore.client.connect_string import PORT
from zkstore.common import file_status
from zkstore.errors import ConfigError, DirectoryUnusableError
from zkstore.provisioning import certificates, change_log, client_files, keys, recovery, server_files, wheels
from zkstore.provisioning.changes import RESTORE, Changes, check_owner
from zkstore.provisioning.inventory import PROGRAM, SUPER, Inventory, parse_host
from zkstore.provisioning.server_files import INSTALLER
from zkstore.provisioning.server_folders import KUBERNETES, ServerFolders, server_folder
from zkstore.storage.durable_files import make_directory

BROWSER: Final = "browser.pem"
PROMETHEUS: Final = "prometheus"
FORMER_AUTHORITY: Final = "former-authority"
_INVENTORY: Final = "inventory.json"


def client_folder(name: str) -> str:
    """Return the name of a client's folder."""
    return f"client-{name}"


@contextmanager
def opened(path: Path, new: Inventory | None, lifetime: timedelta, *, recovers: bool = False) -> Iterator[Folder]:
    """Open and lock an ensemble's folder. With `new`, create the folder for that inventory.

    With `recovers`, rebuild a lost folder from copies of the servers' files. New certificates last for `lifetime`.
    This function and all methods of `Folder` raise ZkStoreError or OSError.
    """
    if os.path.lexists(path) and not file_status.is_dir(path):
        raise DirectoryUnusableError("this is not a folder", where=path, advice="Name another with --dir")
    if new is not None:
        make_directory(path, parent_mode=0o777)
    check_owner(path)

    required = path if recovers else path / _INVENTORY
    if new is None and not file_status.exists(required):
        advice = (
            "Name the ensemble's folder with --dir, or create one with `zkstore init HOST...`. If it is lost, see"
            " `zkstore manual recovery`"
        )
        raise DirectoryUnusableError("there is no ensemble here", where=path.absolute(), advice=advice)

    descriptor = os.open(path, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)  # Tools such as Ansible run `zkstore init` several times at once.
        yield Folder(path, new, lifetime, recovers=recovers)
    finally:
        os.close(descriptor)


class Folder:
    """An ensemble's files, and the changes that are not written yet. Change `inventory`, and then call `save`.

    Attributes:
        former: the inventory before this run.
        revoked: the folders and files whose certificates this run has revoked.
        warnings: what this run could not do.
    """

    def __init__(self, path: Path, new: Inventory | None, lifetime: timedelta, *, recovers: bool) -> None:
        self.path = path
        self._files = files = Changes(path)
        self.warnings = files.warnings
        self.revoked: list[str] = []

        if new is not None or recovers:
            self._begin(new)
        try:
            inventory_text = files.text(_INVENTORY)
            self.inventory = Inventory.from_json(inventory_text)
            self.former = Inventory.from_json(inventory_text)
        except ConfigError as error:
            raise DirectoryUnusableError(f"damaged: {error}", where=path / _INVENTORY, advice=RESTORE) from None

        change_log.record_edits(files, list(map(server_folder, self.former.servers)))
        holders = [*map(server_folder, self.former.servers), *map(client_folder, self.former.clients)]
        self._keys = keys.Keys(files, lifetime, holders if new is None else ())
        self._servers = ServerFolders(files, self._keys, self.inventory, self.former)
        if new is not None:
            self._servers.new_units = server_files.units(new)

    def _begin(self, inventory: Inventory | None) -> None:
        """Create the inventory and the keys. If `inventory` is None, recover it from the servers' files."""
        files = self._files
        if file_status.exists(self.path / _INVENTORY) and (inventory is not None or files.read(keys.AUTHORITY)):
            advice = "Use --add, --remove, --client or --renew for it, or --dir for another ensemble"
            if inventory is not None and inventory.has_plain_port:
                advice += (
                    f". --plain-port stands for the line clientPort={PORT} in the zoo.cfg of each server's folder; see"
                    " `zkstore manual maintain-service`"
                )
            raise DirectoryUnusableError(
                "an ensemble is here already, and is unchanged", where=self.path, advice=advice
            )

        if inventory is None:
            files.require_empty("private", "It may have the authority's key. Restore the other files, or move it away")
            inventory = recovery.recover(files)
        else:
            files.require_empty("", "Name a new folder with --dir")
            files.put(keys.SECRET, keys.new_secret())

        files.put(".gitignore", "*\n")
        files.put(_INVENTORY, inventory.to_json())
        files.put(keys.AUTHORITY, certificates.new_authority())
        files.put(keys.LOGIN, keys.new_login())

    # --- what the operator asks for ---------------------------------------------------------------

    def add_client(self, name: str, place: str) -> None:
        """Add a new client, or add an earlier client again if its folder is gone or its certificate is revoked.

        `place` is the path that the folder will have on the client's machine, or "" if the operator has given none.
        """
        self.inventory.add_client(name, place)
        folder = client_folder(name)
        # A folder with a revoked certificate is used again. A missing or damaged certificate raises ValueError.
        with suppress(ValueError):
            if self._keys.is_revoked(self._files.read(f"{folder}/client.pem") or b""):
                if name not in self.former.clients or place:
                    # The settings may name old servers or an old place. Delete them, and `save` writes new ones.
                    for file in client_files.templates("", Path(), None):
                        self._files.put(f"{folder}/{file}", None)
                elif name != SUPER:
                    self.inventory.clients[name] = self.former.clients[name]  # Keep the earlier place.
                return
        self._files.require_empty(folder, "Choose another name, or use --renew for a new certificate")

    def remove_servers(self, hosts: Sequence[str]) -> None:
        """Drop these servers, and revoke their certificates. Pods share one certificate, which stays valid."""
        self.inventory.remove_servers(hosts)
        if not self.inventory.namespace:
            for host in hosts:
                self._revoke(server_folder(host))

    def replace_server(self, old: str, new: str) -> None:
        """Give a server's id to another machine, and revoke the certificate of the old one."""
        self.inventory.replace_server(old, new)
        self._revoke(server_folder(old))
        self._servers.start_first.add(new)
        self._servers.joining.add(new)
        if old == new:
            self._files.put(f"{server_folder(new)}/server.pem", None)  # `save` then makes a new key.

    def revoke(self, word: str) -> None:
        """Revoke the certificates that `word` names: a client, a host, a folder, or the file of a certificate.

        A server, or the client `super`, then gets a new key. Any other client is dropped from the inventory.
        """
        if word == FORMER_AUTHORITY:
            self._drop_former_authority()
            return

        names = [word.rstrip("/").removeprefix(f"{self.path}/"), client_folder(word)]
        with suppress(ConfigError):
            names.append(server_folder(parse_host(word)))
        folders = [each for each in names if self._keys.knows(each) and each != KUBERNETES]
        if not folders and file_status.is_file(Path(word)):
            folders = self._keys.revoke_file(Path(word))
            if not folders:
                self.revoked.append(word)
        elif len(folders) != 1:
            choice = " or ".join(folders) or "a client, a server's host, or the file of a certificate"
            raise ConfigError(f"--revoke: {word!r} names {'several' if folders else 'no'} certificates; give {choice}")

        for folder in folders:
            if folder == KUBERNETES or (self.inventory.namespace and folder.startswith("server-")):
                raise ConfigError(f"--revoke {word}: all pods share one certificate, so all would be shut out at once")
            if not self._revoke(folder):
                raise ConfigError(self.warnings[-1])  # `_revoke` has added the reason as a warning.
            if folder.startswith("server-"):
                self._servers.start_first.add(folder.removeprefix("server-"))
            elif folder != client_folder(SUPER):
                self.inventory.clients.pop(folder.removeprefix("client-"), None)

    def _revoke(self, folder: str) -> bool:
        """Revoke all recorded certificates of a folder. Return whether there were any."""
        count, is_all = self._keys.revoke(folder)
        if not is_all:
            problem = f"The certificate of {folder} will stay valid, as this folder has no record of it."
            if count:
                problem = f"An earlier certificate of {folder} may stay valid, as this folder has no record of it."
            self.warnings.append(
                f"{problem} If 0.5.0 issued it, give its file to --revoke; if a lost authority did, use --revoke"
                f" {FORMER_AUTHORITY}"
            )
        if count > 0:
            self.revoked.append(folder)
        return count > 0

    def _drop_former_authority(self) -> None:
        if self._files.read(keys.FORMER_AUTHORITY) is None:
            raise ConfigError(f"there is no {FORMER_AUTHORITY}; only --recover leaves one")
        for host in self.former.servers:
            name = f"{server_folder(host)}/server.pem"
            with self._files.parsing(name):
                if self._keys.authority.serial_of(self._files.text(name).encode()) is None:
                    raise ConfigError(
                        f"{host} still has a certificate of the former authority; first --renew, and deploy"
                    )
        self._keys.drop_former_authority()

    def rotate_secret(self) -> None:
        """Make a new secret for the servers."""
        self._files.put(keys.SECRET, keys.new_secret())

    def rotate_password(self) -> None:
        """Make a new password for the user `super`."""
        if not self.inventory.namespace:
            logins = (self._files.read(name) or b"" for name in (keys.FORMER_LOGIN, keys.LOGIN))
            self._files.put(keys.FORMER_LOGIN, b"".join(logins))
        self._files.put(keys.LOGIN, keys.new_login())

    def set_program(self, new: wheels.Wheels | None) -> None:
        """Give the servers these wheels, and the units and scripts that the wheels contain.

        If `new` is None, give them only the units and scripts of the running zkstore.
        """
        if self.inventory.namespace:
            raise ConfigError("on Kubernetes, the image has the program; see `zkstore manual container`")
        self._servers.new_units = server_files.units(self.inventory, None if new is None else wheels.templates(new))
        if new is None:
            return

        if self.inventory.program != PROGRAM:
            raise ConfigError(f"this ensemble's hosts have their own {self.inventory.program}, so it takes no wheels")
        present = self.program
        if present and present != new:
            wheels.put(self._files, wheels.FORMER_WHEELS, present)
        wheels.put(self._files, wheels.WHEELS, new)

    @property
    def program(self) -> wheels.Wheels:
        """The program that the servers' folders carry, if any."""
        return wheels.carried(self._files)

    @property
    def has_new_settings(self) -> bool:
        """Whether this run changes a zoo.cfg, so that a server must restart."""
        return any(name.endswith("/zoo.cfg") for name in self._files.pending)

    @property
    def has_new_certificates(self) -> bool:
        """Whether this run issues a certificate for a server or a client."""
        return any(name.endswith(("/server.pem", "/client.pem")) for name in self._files.pending)

    def has_new_files_for(self, client: str) -> bool:
        """Return whether this run changes a client's folder. browser.pem does not count: only HTTPS needs it."""
        prefix = f"{client_folder(client)}/"
        return any(name.startswith(prefix) and name != prefix + BROWSER for name in self._files.pending)

    @property
    def enforces_revocations(self) -> bool:
        """After `save`, whether every server will read the lists of revoked certificates."""
        return self._servers.enforces_revocations

    def save(self, *, renews: bool) -> list[str]:
        """Bring the files in line with the inventory. Return the folders that have changed."""
        files = self._files
        inventory = self.inventory
        inventory.check_step_from(self.former)

        self._keys.renews = renews
        self._servers.put()
        if not inventory.namespace:
            self._put_prometheus()
        with files.parsing(BROWSER, "Move it away, and run this again to get a new one"):
            names = inventory.certificate_names(list(inventory.servers))
            for_browsers = self._keys.authority.for_browsers(names, files.read(BROWSER))
        files.put(BROWSER, for_browsers)
        self._put_clients(for_browsers)
        self._keys.save()
        if not inventory.namespace:
            change_log.record_run(files, list(map(server_folder, inventory.servers)))

        files.pending.pop(_INVENTORY, None)  # Write the inventory last, so that a run that is killed can be repeated.
        files.put(_INVENTORY, inventory.to_json())
        files.write()
        return self._changed_folders()

    def _changed_folders(self) -> list[str]:
        """Return the folders that are worth deploying. A new installer or change log alone does not count."""
        ignored = (f"/{INSTALLER}", f"/{INSTALLER}~", f"/{change_log.NAME}")
        changed = [name for name in self._files.pending if "/" in name or name == BROWSER]
        folders = [name.partition("/")[0] for name in changed if not name.endswith(ignored)]
        return list(dict.fromkeys(folders))

    # --- clients ----------------------------------------------------------------------------------

    def _put_clients(self, for_browsers: bytes) -> None:
        files = self._files
        servers = self.inventory.connect_string
        login = f"digest:{self._keys.credential}"
        for client, place in self.inventory.clients.items():
            folder = client_folder(client)
            used_at = Path(place) if place else self.path.resolve() / folder
            for name, template in client_files.templates(servers, used_at, login if client == SUPER else None).items():
                text = files.text(f"{folder}/{name}", template)
                text = client_files.with_servers(text, self.former.connect_string, servers)
                if client == SUPER:
                    text = client_files.with_login(text, login)
                files.put(f"{folder}/{name}", text)
            self._keys.put_trusted(folder)
            files.put(f"{folder}/{BROWSER}", for_browsers)
            self._keys.certify(f"{folder}/client.pem", client, hosts=())

    def _put_prometheus(self) -> None:
        former = client_files.prometheus_targets(self.former.servers)
        targets = client_files.prometheus_targets(self.inventory.servers)
        for name, template in client_files.prometheus_templates(self.inventory.servers).items():
            path = f"{PROMETHEUS}/{name}"
            text = self._files.text(path, template).replace(former, targets)
            self._files.put(path, text)
            if name == "prometheus.yml" and former != targets and targets not in text:
                self.warnings.append(f"{self.path / path} has targets of your own; change them to {targets}")
        self._keys.put_trusted(PROMETHEUS)
