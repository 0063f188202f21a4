"""Issues and revokes an ensemble's certificates, and keeps its secrets. The files are in the folder `private/`.

authority.pem          the authority's key and certificate
former-authority.pem   after a recovery, the certificate of the lost authority, which is still trusted
issued.json            the serial numbers of all certificates so far, by folder; a renewal revokes none of them
crl.pem                the list of revoked certificates
secret, super.auth     the ensemble's secret, and the login of the user `super`
former-super.auth      earlier logins, which servers may accept until they restart; deploy.sh deletes this file
"""

import json
import secrets
from collections.abc import Collection, Sequence
from contextlib import suppress
from datetime import timedelta
from pathlib import Path
from typing import Final

from zkstore.common import decoding
from zkstore.errors import ConfigError
from zkstore.provisioning import certificates
from zkstore.provisioning.changes import Changes
from zkstore.provisioning.inventory import SUPER
from zkstore.server.config import value_parsers

AUTHORITY: Final = "private/authority.pem"
FORMER_AUTHORITY: Final = "private/former-authority.pem"
LOGIN: Final = "private/super.auth"
FORMER_LOGIN: Final = "private/former-super.auth"
SECRET: Final = "private/secret"
_ISSUED: Final = "private/issued.json"
_LIST: Final = "private/crl.pem"
_UNKNOWN: Final = "unknown"
"""Stands in for a serial number that is not on record, because 0.5.0 or a lost authority issued the certificate."""


def new_secret() -> str:
    """Return the text of a new `SECRET`."""
    return f"{secrets.token_hex(32)}\n"


def new_login() -> str:
    """Return the text of a new `LOGIN`."""
    return f"digest:{SUPER}:{secrets.token_hex(24)}\n"


class Keys:
    """The authority and its records. `holders` are the folders that have a certificate. Call `save` at the end.

    Attributes:
        renews: whether every certificate is issued again.
        has_revoked: whether this run has revoked a certificate.
    """

    def __init__(self, files: Changes, lifetime: timedelta, holders: Collection[str]) -> None:
        self._files = files
        self.renews = False
        self.has_revoked = False
        with files.parsing(AUTHORITY):
            self.authority = certificates.Authority(files.text(AUTHORITY).encode(), lifetime)

        self._issued = {folder: [_UNKNOWN] for folder in holders}
        self.revocation_list = self.authority.revocation_list(serials=())
        if files.read(_ISSUED) is not None:
            with files.parsing(_ISSUED):
                self._issued = _parse_issued(files.text(_ISSUED))
            self.revocation_list = files.text(_LIST).encode()
        with files.parsing(_LIST):
            self.revoked = self.authority.revoked_in(self.revocation_list)

        for file in sorted([*files.path.glob("server-*/server.pem"), *files.path.glob("client-*/client.pem")]):
            with suppress(ValueError):  # `certify` reports a damaged file, if that file is still in use.
                self._record(file.parent.name, file.read_bytes())

    @property
    def credential(self) -> str:
        """The name and password of the user `super`, with a colon between them."""
        login = self._files.text(LOGIN).strip()
        with self._files.parsing(LOGIN, "Restore it from your copy of this folder, or use --rotate password"):
            start = login.index(f"digest:{SUPER}:")
            (credential,) = decoding.lines(login[start:].removeprefix("digest:"))
        return credential

    def secrets_in(self, name: str) -> tuple[str, ...]:
        """Return the ensemble's secrets in a file."""
        with self._files.parsing(name, "Restore it from your copy of this folder, or use --rotate secret"):
            return value_parsers.ensemble_secrets(self._files.text(name))

    def certify(self, name: str, subject: str, hosts: Sequence[str]) -> None:
        """Issue a certificate into the file `name`, if the present one is missing, revoked or lacks one of the hosts.

        With `renews`, always issue one. The new certificate gets the key of the old one, unless that is revoked.
        """
        former = self._files.read(name)
        with self._files.parsing(name, "Move it away, and run this again to get a new one"):
            if former is not None and self.is_revoked(former):
                former = None
            if former is None or self.renews or not certificates.covers(former, hosts):
                issued = self.authority.issue(subject, hosts, former)
                self._files.put(name, issued)
                self._record(name.partition("/")[0], issued)

    def put_trusted(self, folder: str) -> None:
        """Create or update a folder's ca.pem. Authorities that the operator has added are kept."""
        name = f"{folder}/ca.pem"
        files = self._files
        files.put_if_missing(name, self.authority.certificate + (files.read(FORMER_AUTHORITY) or b""))
        if FORMER_AUTHORITY in files.pending:  # This run recovers the folder, or drops the former authority.
            # If this run deletes the former authority, its certificate is only on the disk now.
            dropped = b"" if files.read(FORMER_AUTHORITY) else (files.path / FORMER_AUTHORITY).read_bytes()
            with files.parsing(name):
                trusted = files.read(name) or b""
                files.put(name, certificates.with_authorities(trusted, self.authority.certificate, dropped))

    def is_revoked(self, pem: bytes) -> bool:
        """Return whether this certificate is revoked. Raises ValueError."""
        return self.authority.serial_of(pem) in self.revoked

    def knows(self, folder: str) -> bool:
        """Return whether this folder has, or had, a certificate."""
        return folder in self._issued

    def revoke(self, folder: str) -> tuple[int, bool]:
        """Revoke every certificate that a folder has had.

        Return the number of its recorded certificates, and whether all of its certificates are recorded.
        """
        issued = self._issued.get(folder, [_UNKNOWN])
        known = {int(each, 16) for each in issued if each != _UNKNOWN}
        self._revoke(known)
        return len(known), _UNKNOWN not in issued

    def revoke_file(self, file: Path) -> list[str]:
        """Revoke the certificate in a file, and return the folders for which it was issued. Raises ConfigError."""
        try:
            serial = self.authority.serial_of(file.read_bytes())
        except ValueError:
            raise ConfigError(f"{file} has no certificate in PEM; name a client.pem or a server.pem") from None
        if serial is None:
            raise ConfigError(f"{file}: this ensemble's authority has not issued that certificate, so cannot revoke it")
        # The caller revokes all certificates of the returned folders. If this certificate was revoked earlier, its
        # folder may have a new one by now, which must stay valid.
        if serial in self.revoked:
            return []
        self._revoke({serial})
        return [folder for folder, issued in self._issued.items() if f"{serial:x}" in issued]

    def drop_former_authority(self) -> None:
        """Stop trusting the lost authority. That also invalidates all certificates without a record."""
        self._files.put(FORMER_AUTHORITY, None)
        for folder, serials in self._issued.items():
            self._issued[folder] = [each for each in serials if each != _UNKNOWN]

    def save(self) -> None:
        """Add the revocation list and the issued serial numbers to the pending changes."""
        self._files.put(_LIST, self.revocation_list)
        self._files.put(_ISSUED, json.dumps(self._issued, indent=2) + "\n")

    def _revoke(self, serials: set[int]) -> None:
        if not serials <= self.revoked:
            self.revoked |= serials
            self.has_revoked = True
            self.revocation_list = self.authority.revocation_list(self.revoked)

    def _record(self, folder: str, pem: bytes) -> None:
        serial = self.authority.serial_of(pem)
        issued = self._issued.setdefault(folder, [])
        entry = _UNKNOWN if serial is None else f"{serial:x}"
        if entry not in issued:
            issued.append(entry)


def _parse_issued(text: str) -> dict[str, list[str]]:
    try:
        return {
            folder: [each if each == _UNKNOWN else f"{int(each, 16):x}" for each in serials]
            for folder, serials in json.loads(text).items()
        }
    except AttributeError, TypeError, RecursionError:
        raise ValueError from None
