"""The operator's folder. A run works out all its changes first, so that an error leaves the folder as it was.

inventory.json   the servers and clients
private/         the authority's key, super's password and the ensemble's secret
server-HOST/     what goes to one server; on Kubernetes, kubernetes/ has that for all
client-NAME/     what goes to one client
"""

from __future__ import annotations

import fcntl
import os
import pwd
import secrets
import shutil
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from datetime import timedelta
from pathlib import Path
from typing import Final

from zkstore.common import decoding
from zkstore.errors import ConfigError, DirectoryUnusableError
from zkstore.model.acl import digest_id
from zkstore.provisioning import certificates, client_files, server_files
from zkstore.provisioning.inventory import SUPER, Inventory
from zkstore.storage.durable_files import replace_file

KUBERNETES: Final = "kubernetes"
KUBERNETES_SECRET: Final = f"{KUBERNETES}/secret.yaml"
_INVENTORY: Final = "inventory.json"
_AUTHORITY: Final = "private/authority.pem"
LOGIN: Final = "private/super.auth"
_SECRET: Final = "private/secret"
_RESTORE: Final = "Restore it from your copy of this folder"


def server_folder(host: str) -> str:
    """Return the name of a server's folder."""
    return f"server-{host}"


def client_folder(name: str) -> str:
    """Return the name of a client's folder."""
    return f"client-{name}"


@contextmanager
def opened(path: Path, new: Inventory | None) -> Iterator[Folder]:
    """Lock an ensemble's folder, or begin one for `new`. This and all of `Folder` raise ZkStoreError or OSError."""
    if os.path.lexists(path) and not path.is_dir():
        raise DirectoryUnusableError("this is not a folder", where=path, advice="Name another with --dir")
    if new is not None:
        path.mkdir(mode=0o700, parents=True, exist_ok=True)
    _check_owner(path)
    if new is None and not (path / _INVENTORY).exists():
        advice = "Name the ensemble's folder with --dir, or begin one with `zkstore init HOST...`"
        raise DirectoryUnusableError("there is no ensemble here", where=path.absolute(), advice=advice)
    descriptor = os.open(path, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)  # Tools such as Ansible run several at once.
        yield Folder(path, new)
    finally:
        os.close(descriptor)


class Folder:
    """An ensemble's files, and the changes that are not written yet. Change `inventory`, and then call `save`."""

    def __init__(self, path: Path, new: Inventory | None) -> None:
        self.path = path
        self._changes: dict[str, bytes] = {}
        if new is not None:
            self._begin(new)
        try:
            self.inventory, self.former = (Inventory.from_json(self._text(_INVENTORY)) for _ in range(2))
        except ConfigError as error:
            raise DirectoryUnusableError(f"damaged: {error}", where=path / _INVENTORY, advice=_RESTORE) from None

    def _begin(self, inventory: Inventory) -> None:
        if (self.path / _INVENTORY).exists():
            advice = "Use --add, --remove, --client or --renew for it, or --dir for another ensemble"
            raise DirectoryUnusableError(
                "an ensemble is here already, and is unchanged", where=self.path, advice=advice
            )
        self._require_empty(self.path, "Name a new folder with --dir")
        self._put(".gitignore", "*\n")
        self._put(_INVENTORY, inventory.to_json())
        self._put(_AUTHORITY, certificates.new_authority())
        self._put(LOGIN, f"digest:{SUPER}:{secrets.token_hex(24)}\n")
        self._put(_SECRET, f"{secrets.token_hex(32)}\n")

    def add_client(self, name: str, place: str) -> None:
        """Add a client, or one whose folder has been taken away."""
        self.inventory.add_client(name, place)
        self._require_empty(
            self.path / client_folder(name), "Choose another name, or use --renew for a new certificate"
        )

    def save(self, lifetime: timedelta, *, renews: bool) -> list[str]:
        """Bring the files in line with the inventory. Return the folders that have changed."""
        self.inventory.check_step_from(self.former)
        with self._parsing(_AUTHORITY):
            self._authority = certificates.Authority(self._text(_AUTHORITY).encode(), lifetime)
        self._renews = renews
        login = self._text(LOGIN).strip()
        with self._parsing(LOGIN):
            (credential,) = decoding.lines(login[login.index(f"digest:{SUPER}:") :].removeprefix("digest:"))
        self._put_servers(digest_id(credential.encode()))
        self._put_clients(f"digest:{credential}")
        self._changes.pop(_INVENTORY, None)  # It goes last, so that a run that fails can be repeated.
        self._put(_INVENTORY, self.inventory.to_json())
        self._write()
        return list(dict.fromkeys(name.partition("/")[0] for name in self._changes if "/" in name))

    def _put_servers(self, super_digest: str) -> None:
        inventory = self.inventory
        templates = server_files.templates(inventory, super_digest)
        if inventory.namespace:
            self._put_server(KUBERNETES, list(inventory.servers), templates)
            names = (*templates, "secret", "ca.pem", "server.pem")
            files = {name: self._read(f"{KUBERNETES}/{name}") or b"" for name in names}
            self._put(KUBERNETES_SECRET, server_files.kubernetes_secret(inventory.namespace, files))
            return
        first = server_folder(next(iter(self.former.servers)))  # A new server gets the operator's edits from there.
        templates = {name: self._text(f"{first}/{name}", text) for name, text in templates.items()}
        for host, number in inventory.servers.items():
            folder = server_folder(host)
            if host not in self.former.servers:
                self._require_empty(self.path / folder, "Move it away, and run this again")
            self._put_server(folder, [host], templates | {"myid": f"{number}\n"})

    def _put_server(self, folder: str, hosts: Sequence[str], templates: dict[str, str]) -> None:
        for name, text in (templates | {"secret": self._text(_SECRET)}).items():
            if self._read(f"{folder}/{name}") is None:
                self._put(f"{folder}/{name}", text)
        name = f"{folder}/zoo.cfg"
        self._put(name, server_files.with_server_lines(self._text(name), str(self.path / name), self.inventory))
        names = self.inventory.certificate_names(hosts)
        self._put_certificates(folder, "server.pem", names[0], names)

    def _put_clients(self, login: str) -> None:
        servers = self.inventory.connect_string
        for client, place in self.inventory.clients.items():
            folder = client_folder(client)
            used_at = Path(place) if place else self.path.resolve() / folder
            for name, template in client_files.templates(servers, used_at, login if client == SUPER else None).items():
                text = self._text(f"{folder}/{name}", template)
                self._put(f"{folder}/{name}", client_files.with_servers(text, self.former.connect_string, servers))
            self._put_certificates(folder, "client.pem", client, ())

    def _put_certificates(self, folder: str, file: str, subject: str, hosts: Sequence[str]) -> None:
        if self._read(f"{folder}/ca.pem") is None:
            self._put(f"{folder}/ca.pem", self._authority.certificate)
        name = f"{folder}/{file}"
        former = self._read(name)
        with self._parsing(name, "Move it away, and run this again to get a new one"):
            if former is None or self._renews or not certificates.covers(former, hosts):
                self._put(name, self._authority.issue(subject, hosts, former))

    # --- files ------------------------------------------------------------------------------------

    def _read(self, name: str) -> bytes | None:
        if name in self._changes:
            return self._changes[name]
        file = self.path / name
        _check_owner(file.parent)
        _check_owner(file)
        return file.read_bytes() if file.exists() else None

    def _text(self, name: str, default: str | None = None) -> str:
        if content := self._read(name):
            return decoding.decode(content)
        if default is None:
            raise DirectoryUnusableError("this file is missing or empty", where=self.path / name, advice=_RESTORE)
        return default

    def _put(self, name: str, content: str | bytes) -> None:
        content = content.encode(errors="surrogateescape") if isinstance(content, str) else content
        if content != self._read(name):
            self._changes[name] = content

    def _write(self) -> None:
        with ExitStack() as on_failure:
            for name, content in self._changes.items():
                file = self.path / name
                if not file.parent.exists():
                    file.parent.mkdir(mode=0o700)
                    on_failure.callback(shutil.rmtree, file.parent)
                elif not file.exists():
                    on_failure.callback(file.unlink, missing_ok=True)
                replace_file(file, content, like=file if file.exists() else None)
                if file.name in server_files.SCRIPTS:
                    file.chmod(0o700)
            on_failure.pop_all()

    @contextmanager
    def _parsing(self, name: str, advice: str = _RESTORE) -> Iterator[None]:
        try:
            yield
        except ValueError:
            what = "this file is damaged or encrypted, or `zkstore init` did not write it"
            raise DirectoryUnusableError(what, where=self.path / name, advice=advice) from None

    @staticmethod
    def _require_empty(folder: Path, advice: str) -> None:
        _check_owner(folder)
        if folder.exists() and any(folder.iterdir()):
            raise DirectoryUnusableError("this folder exists already, and is unchanged", where=folder, advice=advice)


def _check_owner(path: Path) -> None:
    """Refuse another user's file, also as root: that user could read the new secrets, or not read the new files."""
    if path.exists() and (owner := path.stat().st_uid) != os.geteuid():
        raise DirectoryUnusableError(
            f"it belongs to {_user(owner)}, and you are {_user(os.geteuid())}; nothing was changed",
            where=path,
            advice="Run this as the user who keeps the ensemble's folder, and who must own all of it",
        )


def _user(number: int) -> str:
    with suppress(KeyError):
        return pwd.getpwuid(number).pw_name
    return f"user {number}"
