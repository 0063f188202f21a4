"""Brings the servers' folders in line with the inventory and the keys, and keeps the operator's edits."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from zkstore.errors import DirectoryUnusableError
from zkstore.model.acl import DIGEST_ALGORITHM, digest_id
from zkstore.provisioning import certificates, keys, server_files, wheels
from zkstore.provisioning.changes import Changes
from zkstore.provisioning.inventory import Inventory
from zkstore.provisioning.server_files import DEPLOYER, EMPTY_LIST, INSTALLER, LISTS
from zkstore.provisioning.wheels import WHEELS
from zkstore.settings import plain

KUBERNETES: Final = "kubernetes"
KUBERNETES_SECRET: Final = f"{KUBERNETES}/secret.yaml"
KUBERNETES_BOTH_SECRETS: Final = f"{KUBERNETES}/secret-first.yaml"
_FORMER_SECRETS: Final = ".former-secrets"
_FORMER_LIST: Final = ".former-crl.pem"
"""The keys that running servers may still have, for hosts that must join them. deploy.sh deletes both files."""
_FOUNDERS: Final = "zkstore.founders"
_REMOVED: Final = "zkstore.removedServers"
_DIGEST: Final = "DigestAuthenticationProvider.superDigest"


def server_folder(host: str) -> str:
    """Return the name of a server's folder."""
    return f"server-{host}"


class ServerFolders:
    """The folders of the servers in `inventory`. `former` is the inventory before this run.

    Attributes:
        new_units: the units and scripts of a new release, which replace those that were not edited.
        start_first: the hosts with a new key, which get their folders before the others refuse the old one.
        joining: the hosts that begin with an empty disk, beside an ensemble that exists.
        take_lists: after `put`, whether all servers' settings name the lists of revoked certificates.
    """

    def __init__(self, files: Changes, own_keys: keys.Keys, inventory: Inventory, former: Inventory) -> None:
        self._files = files
        self._keys = own_keys
        self._inventory = inventory
        self._former = former
        self.new_units: Mapping[str, str] = {}
        self.start_first: set[str] = set()
        self.joining: set[str] = set()
        self.take_lists = True

    def put(self) -> None:
        """Put all their files. Raises ZkStoreError and OSError."""
        if self._inventory.namespace:
            self._put_pods(self._inventory.namespace)
        else:
            self._put_hosts()

    def _put_pods(self, namespace: str) -> None:
        files, secret = self._files, f"{KUBERNETES}/secret"
        former = self._keys.secrets_in(secret) if keys.SECRET in files.pending and files.read(secret) else ()
        self._put_server(KUBERNETES, list(self._inventory.servers))
        names = ("zoo.cfg", "secret", "ca.pem", "server.pem", LISTS[0])
        data = {name: content for name in names if (content := files.read(f"{KUBERNETES}/{name}"))}
        files.put(KUBERNETES_SECRET, server_files.kubernetes_secret(namespace, data))
        if former:
            data["secret"] = ",".join((*self._keys.secrets_in(secret), *former)).encode()
            files.put(KUBERNETES_BOTH_SECRETS, server_files.kubernetes_secret(namespace, data))

    def _put_hosts(self) -> None:
        files, inventory, program = self._files, self._inventory, wheels.carried(self._files)
        folders = [server_folder(host) for host in self._former.servers]
        # A new server gets the operator's edits from the first one.
        first = next((each for each in folders if files.read(f"{each}/zoo.cfg")), folders[0])
        shared = [
            name for name in files.names_in(first) if name.partition("/")[0] not in (WHEELS, "myid", "server.pem")
        ]
        shared += [name for name in (_FORMER_SECRETS, _FORMER_LIST) if files.read(f"{first}/{name}")]
        edited = {name: files.read(f"{first}/{name}") for name in shared}
        units, installer = self.new_units or server_files.units(inventory), server_files.installer(inventory)
        unpacker = wheels.unpacker() if program else {}
        for host, number in inventory.servers.items():
            folder = server_folder(host)
            if host not in self._former.servers:
                files.require_empty(folder, "Move it away, and run this again")
            if files.read(f"{folder}/zoo.cfg") is None:
                self.joining |= {host} if "zoo.cfg" in edited else set()
                for name, content in edited.items():
                    files.put_if_missing(f"{folder}/{name}", content or b"")
            for name, text in {**units, "myid": f"{number}\n"}.items():
                files.put_if_missing(f"{folder}/{name}", text)
            for name, text in {**self.new_units, INSTALLER: installer}.items():
                self._refresh(folder, name, text)
            settings = files.read(f"{folder}/zoo.cfg")
            self._keep_former_keys(folder)
            self._put_server(folder, [host])
            if self.new_units or settings != files.read(f"{folder}/zoo.cfg"):  # The server restarts anyway.
                self._forget_committed_removal(folder)
            if program:
                wheels.put(files, f"{folder}/{WHEELS}", program)
                for name, content in unpacker.items():
                    files.put(f"{folder}/{WHEELS}/{name}", content)
        for name, text in {**self.new_units, INSTALLER: installer}.items():
            inventory.templates[name] = server_files.checksum(text, inventory)
        self._put_deployer()

    def _forget_committed_removal(self, folder: str) -> None:
        """A removal revokes certificates, and deploy.sh deletes the former list only once the members are committed."""
        files, name = self._files, f"{folder}/zoo.cfg"
        is_removing = bool(self._former.servers.keys() - self._inventory.servers.keys())
        if not is_removing and files.read(f"{folder}/{_FORMER_LIST}") is None:
            files.put(name, re.sub(rf"(?m)^{re.escape(_REMOVED)}=.*\n", "", files.text(name)))

    def _keep_former_keys(self, folder: str) -> None:
        files = self._files
        if self._keys.has_revoked and (lists := files.read(f"{folder}/{LISTS[1]}")):
            files.put_if_missing(f"{folder}/{_FORMER_LIST}", lists)
        if keys.SECRET in files.pending and keys.AUTHORITY not in files.pending:
            name = f"{folder}/{_FORMER_SECRETS}"
            with suppress(DirectoryUnusableError):  # A new secret is also the cure for a damaged one.
                oldest, *later = *files.text(name, "").split(), *self._keys.secrets_in(f"{folder}/secret")
                files.put(name, "\n".join([oldest, *later[-2:], ""]))  # A handshake has room for four secrets.

    def _refresh(self, folder: str, name: str, text: str) -> None:
        """Replace a unit or a script that was not edited. deploy.sh needs this release's installer in any case."""
        files, path, written = self._files, f"{folder}/{name}", self._inventory.templates.get(name)
        present = files.text(path, text)
        if present == text or server_files.checksum(present, self._inventory) == written:
            files.put(path, text)
        elif server_files.checksum(text, self._inventory) != written:
            is_replaced = name == INSTALLER
            files.put(path, text if is_replaced else present)
            files.put(f"{path}~", present if is_replaced else text)
            whose = "was replaced; yours" if is_replaced else "stays; this release's"
            self._files.warnings.append(
                f"{self._files.path / path} has edits, and {whose} is in {name}~. Compare the two"
            )

    def _put_deployer(self) -> None:
        """Put new hosts first, but no majority of them: a program of 0.6.0 or before ignores zkstore.founders."""
        servers = self._inventory.servers
        order, late = server_files.order_in(self._files.text(DEPLOYER, ""))
        old = [host for host in dict.fromkeys([*order, *self._former.servers]) if host in servers]
        old = [host for host in old if host not in self.start_first]
        if new := [host for host in servers if host not in old]:
            late = new[len(old) :]
            order = [*new[: len(old)], *old, *late]
        else:
            order = old
        self._files.put(DEPLOYER, server_files.deployer(order, [host for host in late if host in servers]))

    def _put_server(self, folder: str, hosts: Sequence[str]) -> None:
        files, inventory, name = self._files, self._inventory, f"{folder}/zoo.cfg"
        text = files.text(name, server_files.zoo_cfg(inventory, digest_id(self._keys.credential.encode())))
        for host, number in inventory.servers.items():
            if host not in self._former.servers and number in self._former.servers.values():
                text = server_files.with_host(text, number, host)
        self._put_secret(folder)
        self._keys.put_trusted(folder)
        text = self._with_lists(folder, self._with_digest(name, text))
        text = server_files.with_server_lines(text, str(self._files.path / name), inventory)
        joins = any(host in self.joining or host not in self._former.servers for host in hosts)
        if joins:  # New servers must not begin an ensemble. Pods share their settings, and the first one is never new.
            text = _replaced(text, _FOUNDERS, "1" if inventory.namespace else "none")
        if not inventory.namespace and {*self._former.servers.values()} - {*inventory.servers.values()}:
            # The hosts may lack earlier runs too. So it is needed if half of the ids up to any removed one are gone.
            removed = sorted({*range(1, inventory.last_id + 1)} - {*inventory.servers.values()})
            if any(2 * count >= number for count, number in enumerate(removed, 1)):
                text = _replaced(text, _REMOVED, ",".join(map(str, removed)))
        files.put(name, text)
        names = inventory.certificate_names(hosts)
        self._keys.certify(f"{folder}/server.pem", names[0], names)

    def _put_secret(self, folder: str) -> None:
        name, secret = f"{folder}/secret", self._keys.secrets_in(keys.SECRET)[0]
        if keys.SECRET in self._files.pending or self._files.read(name) is None:
            self._files.put(name, self._files.text(keys.SECRET))
        elif secret not in self._keys.secrets_in(name):
            raise self._differs(name, keys.SECRET, "secret")

    def _with_digest(self, name: str, text: str) -> str:
        where = str(self._files.path / name)
        present = server_files.value_in(text, where, _DIGEST)
        algorithm = server_files.value_in(text, where, "DigestAuthenticationProvider.digestAlg")
        with self._files.parsing(name, "Correct its digestAlg"):
            algorithm = plain.digest_algorithm(algorithm) if algorithm else DIGEST_ALGORITHM
        digest = digest_id(self._keys.credential.encode(), algorithm)
        if keys.LOGIN in self._files.pending:
            kept = text.replace(present, digest) if present else text
            return kept if server_files.value_in(kept, where, _DIGEST) == digest else _with(text, _DIGEST, digest)
        if present not in (None, digest):
            raise self._differs(name, keys.LOGIN, "password")
        return text

    def _differs(self, name: str, private: str, what: str) -> DirectoryUnusableError:
        """Neither may win silently: one of the two may be the key that has leaked."""
        advice = f"Write the servers' {what} into {private}, or make a new one for all with --rotate {what}"
        problem = f"its {what} is not the one in {private}; nothing was changed"
        return DirectoryUnusableError(problem, where=self._files.path / name, advice=advice)

    def _with_lists(self, folder: str, text: str) -> str:
        """Put the lists of revoked certificates. Name them in a zoo.cfg of 0.5.0's once that is worth a restart."""
        files, where = self._files, str(self._files.path / folder / "zoo.cfg")
        for key, path in server_files.list_settings(self._inventory).items():
            name, present = f"{folder}/{Path(path).name}", server_files.value_in(text, where, key)
            if present is None and not (self._keys.revoked or self.new_units):
                continue
            with files.parsing(name, "Move it away, and run this again to get a new one"):
                lists = certificates.with_list(files.read(name) or b"", self._keys.revocation_list)
                lacking = certificates.without_list(files.read(f"{folder}/ca.pem") or b"", lists)
            if present is None and not lacking:
                text, present = _with(text, key, path), path
                if name.endswith(LISTS[1]):
                    files.put(
                        f"{folder}/{EMPTY_LIST}",
                        certificates.with_list(lists, self._keys.authority.revocation_list(())),
                    )
            files.put(name, lists)
            self.take_lists = self.take_lists and present == path
            if lacking and present in (None, path) and (present or self._keys.revoked):
                harm = "all its certificates are refused" if present else "that server ignores revocations"
                self._files.warnings.append(
                    f"Add the list of {lacking[0]} to {self._files.path / name}. Until then, {harm}"
                )
            elif present not in (None, path) and self._keys.revoked:
                self._files.warnings.append(
                    f"{where} has its own {key}. Add {name} to that file, or that server ignores revocations"
                )
        return text


def _replaced(zoo_cfg: str, key: str, value: str) -> str:
    text, count = re.subn(rf"(?mi)^[ \t]*{re.escape(key)}\b.*", f"{key}={value}", zoo_cfg)
    return text if count else _with(text, key, value)


def _with(zoo_cfg: str, key: str, value: str) -> str:
    return f"{zoo_cfg.rstrip()}\n{key}={value}\n"
