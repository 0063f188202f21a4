"""Brings the servers' folders in line with the inventory and the keys, and keeps the operator's edits."""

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
from zkstore.provisioning.server_files import CLIENT_LIST, DEPLOYER, EMPTY_LIST, INSTALLER, QUORUM_LIST
from zkstore.provisioning.wheels import WHEELS
from zkstore.settings import plain

KUBERNETES: Final = "kubernetes"
KUBERNETES_SECRET: Final = f"{KUBERNETES}/secret.yaml"
KUBERNETES_BOTH_SECRETS: Final = f"{KUBERNETES}/secret-first.yaml"
_FORMER_SECRETS: Final = ".former-secrets"
_FORMER_LIST: Final = ".former-crl.pem"
"""The files with the secrets and the revocation list that running servers may still use.

A host needs them to join those servers. deploy.sh deletes both files.
"""
_FOUNDERS: Final = "zkstore.founders"
"""The setting that says which servers may found a new, empty ensemble."""
_REMOVED: Final = "zkstore.removedServers"
"""The setting that confirms a removal. It is needed if half of the voters, or more, are removed."""
_DIGEST: Final = "DigestAuthenticationProvider.superDigest"


def server_folder(host: str) -> str:
    """Return the name of a server's folder."""
    return f"server-{host}"


class ServerFolders:
    """The folders of the servers in `inventory`. `former` is the inventory before this run.

    Attributes:
        new_units: the units and scripts of a new release, which replace those that were not edited.
        start_first: the hosts with a new key. They are deployed first, before the other servers refuse their old keys.
        joining: the hosts that join an existing ensemble with an empty disk.
        enforces_revocations: after `put`, whether all servers' settings name the lists of revoked certificates.
    """

    def __init__(self, files: Changes, own_keys: keys.Keys, inventory: Inventory, former: Inventory) -> None:
        self._files = files
        self._keys = own_keys
        self._inventory = inventory
        self._former = former
        self.new_units: Mapping[str, str] = {}
        self.start_first: set[str] = set()
        self.joining: set[str] = set()
        self.enforces_revocations = True

    def put(self) -> None:
        """Add the files of all servers to the pending changes. Raises ZkStoreError and OSError."""
        if self._inventory.namespace:
            self._put_pods(self._inventory.namespace)
        else:
            self._put_hosts()

    def _put_pods(self, namespace: str) -> None:
        """Write the folder that all pods share, and its Kubernetes Secret.

        If this run rotates the ensemble's secret, also write a Kubernetes Secret with both the new and the old value.
        """
        files = self._files
        secret = f"{KUBERNETES}/secret"
        former = self._keys.secrets_in(secret) if keys.SECRET in files.pending and files.read(secret) else ()
        self._put_server(KUBERNETES, list(self._inventory.servers))
        names = ("zoo.cfg", "secret", "ca.pem", "server.pem", CLIENT_LIST)
        data = {name: content for name in names if (content := files.read(f"{KUBERNETES}/{name}"))}
        files.put(KUBERNETES_SECRET, server_files.kubernetes_secret(namespace, data))
        if former:
            data["secret"] = ",".join((*self._keys.secrets_in(secret), *former)).encode()
            files.put(KUBERNETES_BOTH_SECRETS, server_files.kubernetes_secret(namespace, data))

    def _put_hosts(self) -> None:
        files = self._files
        inventory = self._inventory
        program = wheels.carried(self._files)
        shared = self._shared_files()
        units = self.new_units or server_files.units(inventory)
        new_templates = {**self.new_units, INSTALLER: server_files.installer(inventory)}
        unpacker = wheels.unpacker() if program else {}

        for host, number in inventory.servers.items():
            folder = server_folder(host)
            self._fill_if_new(host, shared)
            for name, text in {**units, "myid": f"{number}\n"}.items():
                files.put_if_missing(f"{folder}/{name}", text)
            for name, text in new_templates.items():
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

        for name, text in new_templates.items():
            inventory.templates[name] = server_files.checksum(text, inventory)
        self._put_deployer()

    def _shared_files(self) -> dict[str, bytes | None]:
        """Return the files that a new server copies from the first server, so that it gets the operator's edits."""
        files = self._files
        folders = [server_folder(host) for host in self._former.servers]
        first = next((each for each in folders if files.read(f"{each}/zoo.cfg")), folders[0])

        not_copied = (WHEELS, "myid", "server.pem")
        names = [name for name in files.names_in(first) if name.partition("/")[0] not in not_copied]
        names += [name for name in (_FORMER_SECRETS, _FORMER_LIST) if files.read(f"{first}/{name}")]
        return {name: files.read(f"{first}/{name}") for name in names}

    def _fill_if_new(self, host: str, shared: Mapping[str, bytes | None]) -> None:
        """Copy the `shared` files into a host's folder, if that folder has no zoo.cfg yet."""
        folder = server_folder(host)
        if host not in self._former.servers:
            self._files.require_empty(folder, "Move it away, and run this again")
        if self._files.read(f"{folder}/zoo.cfg") is None:
            if "zoo.cfg" in shared:
                self.joining.add(host)
            for name, content in shared.items():
                self._files.put_if_missing(f"{folder}/{name}", content or b"")

    def _forget_committed_removal(self, folder: str) -> None:
        """Delete zkstore.removedServers from a zoo.cfg, once the ensemble has committed the removal.

        A removal revokes certificates, which creates `_FORMER_LIST`. deploy.sh deletes that file only after the new
        membership is committed, so if the file is gone, the removal is committed.
        """
        files = self._files
        name = f"{folder}/zoo.cfg"
        is_removing = bool(self._former.servers.keys() - self._inventory.servers.keys())
        if not is_removing and files.read(f"{folder}/{_FORMER_LIST}") is None:
            files.put(name, re.sub(rf"(?m)^{re.escape(_REMOVED)}=.*\n", "", files.text(name)))

    def _keep_former_keys(self, folder: str) -> None:
        """Keep the revocation list and the secret that this run replaces, because running servers still use them."""
        files = self._files
        if self._keys.has_revoked and (lists := files.read(f"{folder}/{QUORUM_LIST}")):
            files.put_if_missing(f"{folder}/{_FORMER_LIST}", lists)
        # A run that creates or recovers the folder also writes the authority. Such a run replaces no secret.
        if keys.SECRET in files.pending and keys.AUTHORITY not in files.pending:
            name = f"{folder}/{_FORMER_SECRETS}"
            with suppress(DirectoryUnusableError):  # Rotating the secret must also work if the old one is damaged.
                kept = files.text(name, "").split()
                oldest, *later = [*kept, *self._keys.secrets_in(f"{folder}/secret")]
                # A handshake has room for four secrets: the new one, the oldest, and the two latest before the new one.
                files.put(name, "\n".join([oldest, *later[-2:], ""]))

    def _refresh(self, folder: str, name: str, text: str) -> None:
        """Replace a unit or a script with this release's `text`, unless the operator has edited it.

        If the operator and the release have both changed the file, the operator gets a warning. The edited file stays,
        and `text` is saved as NAME~. For the installer it is the other way round, because deploy.sh needs this
        release's installer.
        """
        files = self._files
        path = f"{folder}/{name}"
        written = self._inventory.templates.get(name)
        present = files.text(path, text)
        if present == text or server_files.checksum(present, self._inventory) == written:
            files.put(path, text)
        elif server_files.checksum(text, self._inventory) != written:
            if name == INSTALLER:
                files.put(path, text)
                files.put(f"{path}~", present)
                warning = f"{files.path / path} has edits, and was replaced; yours is in {name}~"
            else:
                files.put(path, present)
                files.put(f"{path}~", text)
                warning = f"{files.path / path} has edits, and stays; this release's is in {name}~"
            files.warnings.append(f"{warning}. Compare the two")

    def _put_deployer(self) -> None:
        """Write deploy.sh, which visits new hosts first, but never so many that they form a majority.

        Such a majority could found an empty ensemble: a host that only gets a new key has no zkstore.founders, and may
        have been wiped after a break-in.
        """
        servers = self._inventory.servers
        # The `late` hosts are the new ones that must wait until all old hosts are updated. A host with a new key counts
        # as new.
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
        files = self._files
        inventory = self._inventory
        name = f"{folder}/zoo.cfg"
        text = files.text(name, server_files.zoo_cfg(inventory, digest_id(self._keys.credential.encode())))
        for host, number in inventory.servers.items():
            # A new host with an existing id replaces another host.
            if host not in self._former.servers and number in self._former.servers.values():
                text = server_files.with_host(text, number, host)

        self._put_secret(folder)
        self._keys.put_trusted(folder)
        text = self._with_lists(folder, self._with_digest(name, text))
        text = server_files.with_server_lines(text, str(self._files.path / name), inventory)
        files.put(name, self._with_membership_settings(text, hosts))

        names = inventory.certificate_names(hosts)
        self._keys.certify(f"{folder}/server.pem", names[0], names)

    def _with_membership_settings(self, text: str, hosts: Sequence[str]) -> str:
        """Return the zoo.cfg of `hosts` with zkstore.founders and zkstore.removedServers, where they are needed."""
        inventory = self._inventory
        if any(host in self.joining or host not in self._former.servers for host in hosts):
            # New servers must not found an ensemble. All pods share one zoo.cfg, so it names the first pod as the only
            # founder. That pod is never a new server.
            text = _replaced(text, _FOUNDERS, "1" if inventory.namespace else "none")

        ids = set(inventory.servers.values())
        is_removing = not ids.issuperset(self._former.servers.values())
        if is_removing and not inventory.namespace:
            # The results of earlier runs may not have been deployed, so the hosts may have any earlier membership. Ids
            # are given in order, so that membership may be the servers 1 to N. The setting is needed if, for any
            # removed id N, at least half of those servers have been removed.
            removed = [number for number in range(1, inventory.last_id + 1) if number not in ids]
            if any(2 * count >= number for count, number in enumerate(removed, 1)):
                text = _replaced(text, _REMOVED, ",".join(map(str, removed)))
        return text

    def _put_secret(self, folder: str) -> None:
        name = f"{folder}/secret"
        secret = self._keys.secrets_in(keys.SECRET)[0]
        if keys.SECRET in self._files.pending or self._files.read(name) is None:
            self._files.put(name, self._files.text(keys.SECRET))
        elif secret not in self._keys.secrets_in(name):
            raise self._differs(name, keys.SECRET, "secret")

    def _with_digest(self, name: str, text: str) -> str:
        """Return a zoo.cfg with super's digest, if this run changes the password. Otherwise only check the digest."""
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
        """Return the error for a server's secret or password that differs from the one in `private/`.

        The operator must choose between the two, because either may be the one that has leaked.
        """
        advice = f"Write the servers' {what} into {private}, or make a new one for all with --rotate {what}"
        problem = f"its {what} is not the one in {private}; nothing was changed"
        return DirectoryUnusableError(problem, where=self._files.path / name, advice=advice)

    def _with_lists(self, folder: str, text: str) -> str:
        """Update a folder's revocation lists, and return its zoo.cfg with the settings that name them.

        If a zoo.cfg lacks these settings, adding them needs a restart. So they are not added until a certificate is
        revoked or the program is upgraded. They are also held back while an authority in ca.pem has no list, because
        the server would then refuse all certificates of that authority.
        """
        files = self._files
        where = str(self._files.path / folder / "zoo.cfg")
        for key, path in server_files.list_settings(self._inventory).items():
            name = f"{folder}/{Path(path).name}"
            configured_path = server_files.value_in(text, where, key)
            if configured_path is None and not (self._keys.revoked or self.new_units):
                continue

            with files.parsing(name, "Move it away, and run this again to get a new one"):
                lists = certificates.with_list(files.read(name) or b"", self._keys.revocation_list)
                authorities_without_list = certificates.without_list(files.read(f"{folder}/ca.pem") or b"", lists)

            if configured_path is None and not authorities_without_list:
                text = _with(text, key, path)
                configured_path = path  # From here on, it describes the new zoo.cfg.
                if name.endswith(QUORUM_LIST):
                    empty_list = self._keys.authority.revocation_list(serials=())
                    files.put(f"{folder}/{EMPTY_LIST}", certificates.with_list(lists, empty_list))
            files.put(name, lists)
            self.enforces_revocations = self.enforces_revocations and configured_path == path

            if configured_path is None or configured_path == path:
                if authorities_without_list:
                    self._warn_of_missing_list(name, authorities_without_list[0], is_in_use=configured_path == path)
            elif self._keys.revoked:
                files.warnings.append(
                    f"{where} has its own {key}. Add {name} to that file, or that server ignores revocations"
                )
        return text

    def _warn_of_missing_list(self, name: str, authority: str, *, is_in_use: bool) -> None:
        """Warn that the file `name` lacks an authority's list, if that does harm. `is_in_use`: zoo.cfg names it."""
        advice = f"Add the list of {authority} to {self._files.path / name}"
        if is_in_use:
            self._files.warnings.append(f"{advice}. Until then, all its certificates are refused")
        elif self._keys.revoked:
            self._files.warnings.append(f"{advice}. Until then, that server ignores revocations")


def _replaced(zoo_cfg: str, key: str, value: str) -> str:
    """Return the zoo.cfg with `key=value` in place of each line for that key, or appended if there is none."""
    text, count = re.subn(rf"(?mi)^[ \t]*{re.escape(key)}\b.*", f"{key}={value}", zoo_cfg)
    return text if count else _with(text, key, value)


def _with(zoo_cfg: str, key: str, value: str) -> str:
    return f"{zoo_cfg.rstrip()}\n{key}={value}\n"
