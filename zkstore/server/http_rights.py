"""What a caller may do over HTTP: the one rule for the page, the storage API, the admin commands and metrics.

    znodes                  as their ACLs say, like at the client port
    writes                  while `/` is open, everybody may try; otherwise a local caller, or one that has logged in
    admin commands          a local caller, or one with all rights on `/`: so everybody while `/` is open
    sessions and the past   a local caller, or a known user
    the whole tree          an admin, or a caller to which every znode is open

Anybody can make up a digest password, so having one opens only the znodes whose ACLs name it. A known user has a
certificate, a SASL password, or a digest password that the ACL of `/` names. `net.locality` says who is local, and who
is the owner; the owner is super.
"""

from __future__ import annotations

import base64
import binascii
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Final

import trio

from zkstore.errors import AuthFailedError, ProtocolError
from zkstore.model import acl as acls
from zkstore.model.acl import SUPER, Acl, Identity
from zkstore.model.paths import ROOT, is_zookeepers, parent_of
from zkstore.net.http.messages import HttpError, Request
from zkstore.net.listeners import ClientAuth
from zkstore.past.asker import HistoryAsker
from zkstore.server.view import ServerView

PathFilter = Callable[[Collection[bytes]], Collection[bytes]]

_ANYBODY: Final = (acls.ip_identity("0.0.0.0"), acls.ip_identity("::"))
"""An ACL entry that lets these in names nobody in particular."""


class Rights:
    """The rights of one request's caller at a server that has recovered. `logged_in` is what its cookie stands for.

    Attributes:
        proved: its identities beside the address: of a log-in, and of its certificate.
        has_failed: its header `Authorization` or its certificate was refused, and counts for nothing.
        asker: the caller as ACLs see it.
    """

    def __init__(self, view: ServerView, request: Request, logged_in: Sequence[Identity] = ()) -> None:
        self._view, self._request = view, request
        self._config = view.config()
        self._settings, self._tree = view.member.replica.settings, view.member.replica.tree
        self._listable: dict[bytes, bool] = {}
        self.has_failed = False
        address = acls.ip_identity(request.acl_address)
        identities = [address, *(logged_in or self._shown())]
        if request.certificate is not None:
            identities += self._proved_by("x509")
        self._identities = tuple(dict.fromkeys(identities))
        self.proved = self._identities[1:]
        self.asker = HistoryAsker(self._identities, self._settings.skip_acl, self._settings.any_sasl_user)

    def _shown(self) -> Sequence[Identity]:
        if self._request.is_owners:
            return (SUPER,)
        authorization = self._request.headers.get("authorization")
        return () if authorization is None else self._proved_by(authorization)

    def _proved_by(self, authorization: str) -> Sequence[Identity]:
        try:
            scheme, credential = _parsed(authorization)
            return self._view.authenticate(scheme, credential, self._request.acl_address, self._request.certificate)
        except (AuthFailedError, ValueError, ProtocolError):  # the last two: a certificate that names nobody
            self.has_failed = True
            return ()

    # --- who it is --------------------------------------------------------------------------------

    @property
    def is_let_in(self) -> bool:
        """Whether it gets more than figures. If clients must log in or show a certificate, so must it."""
        return self.asker.is_super or (self._settings.lets_in(self._identities) and not self._lacks_certificate)

    @property
    def is_local(self) -> bool:
        """Whether it has the rights of a caller on the server's machine. These never replace a certificate."""
        return self._request.is_local and not self._lacks_certificate

    @property
    def is_admin(self) -> bool:
        """Whether it is super, or has all rights on `/` and is named there as an administrator."""
        named = tuple(entry for entry in self._tree.acl(ROOT) if not acls.allows((entry,), acls.ALL, _ANYBODY))
        is_named = bool(named) and acls.allows(named, acls.ADMIN, self._identities)
        return self.asker.is_super or (is_named and self.has_all_rights_on_root)

    @property
    def has_all_rights_on_root(self) -> bool:
        """What ZooKeeper's AdminServer demands. Everybody has them while `/` is open."""
        return acls.allows_all(self._tree.acl(ROOT), acls.ALL, self._identities, self._settings.any_sasl_user)

    @property
    def _lacks_certificate(self) -> bool:
        """Where every client needs a certificate, only a known user's log-in stands in for one."""
        is_needed = self._config.client_port is None and self._config.tls_client_auth is ClientAuth.NEED
        return is_needed and not self._is_known_by([self._tree.acl(ROOT)])

    def _is_known_by(self, some_acls: Iterable[tuple[Acl, ...]]) -> bool:
        """Whether it has proved an identity that cannot be made up; a digest user has to stand in one of the ACLs."""
        if any(each.scheme != "digest" for each in self.proved):
            return True
        return bool(self.proved) and any((entry.scheme, entry.id) in self.proved for acl in some_acls for entry in acl)

    # --- what it may do ---------------------------------------------------------------------------

    @property
    def may_write(self) -> bool:
        """Whether its writes are tried at all. The ACLs decide then."""
        return self.is_let_in and (self.is_local or bool(self.proved) or self.has_all_rights_on_root)

    @property
    def may_run_commands(self) -> bool:
        """Whether it gets the admin commands that list or reset something."""
        return self.is_local or (self.is_let_in and self.has_all_rights_on_root)

    @property
    def is_trusted(self) -> bool:
        """Whether the page shows it sessions, users and the past."""
        return self.is_local or self.is_admin or self._is_known_by([self._tree.acl(ROOT)])

    def may_copy(self, acl: tuple[Acl, ...]) -> bool:
        """Whether a client gets all of a znode with this ACL: the data, and the digests in the ACL."""
        has_digests = any(entry.scheme == "digest" for entry in acl)
        return self.asker.may(acls.READ, acl) and (not has_digests or self.asker.may(acls.ADMIN, acl))

    def may_replace(self, path: bytes, acl: tuple[Acl, ...]) -> bool:
        """Whether a client may do with a znode all that a restore does. That leaves ZooKeeper's own znodes alone."""
        is_open = acls.allows_all(acl, acls.ALL, self._identities, self._settings.any_sasl_user)
        return is_open or self._settings.skip_acl or is_zookeepers(path)

    async def demand_known_name(self) -> None:
        """Call this before any change. Raises HttpError where a foreign page may be behind it (`net.http.guard`).

        Such a page can make up a password, but it has none that an ACL names.
        """
        name = self._request.unknown_name
        if not name:
            return
        stored = (acl for _, acl in self._view.acls())
        if not await trio.to_thread.run_sync(self._is_known_by, stored):
            raise HttpError(
                421,
                f"this server does not go by the name {name!r}, so a browser may change nothing there; open it by its"
                " address, log in as a user that an ACL names, or add the name to zkstore.adminNames",
            )

    def path_filter(self) -> PathFilter:
        """Gives the paths of ephemerals and watches that it sees: those that a client would find by listing."""
        if self.is_local or self.is_admin:
            return lambda paths: paths
        return lambda paths: list(filter(self._finds, list(paths)))

    def _finds(self, path: bytes) -> bool:
        if path == ROOT:
            return True
        parent = parent_of(path)
        if parent not in self._listable:
            self._listable[parent] = self._may_list_down_to(parent)
        return self._listable[parent]

    def _may_list_down_to(self, path: bytes) -> bool:
        """It goes downwards and stops where the tree ends, because a watched path may have any depth."""
        above, end = ROOT, 0
        while above in self._tree.records:
            if not self.asker.may(acls.READ, self._tree.acl(above)):
                return False
            if end == len(path):
                break
            end = path.find(b"/", end + 1)
            end = len(path) if end < 0 else end
            above = path[:end]
        return True


def _parsed(authorization: str) -> tuple[str, bytes]:
    """The scheme and the credential in the header, as ZooKeeper's AdminServer reads it. Raises AuthFailedError.

    Browsers and `curl --user` send `Basic`, which counts as digest.
    """
    scheme, _, text = authorization.strip().partition(" ")
    credential = text.strip().encode("latin-1")  # as it came: a password may be UTF-8
    if scheme.lower() == "basic":
        try:
            scheme, credential = "digest", base64.b64decode(credential, validate=True)
        except binascii.Error:
            raise AuthFailedError from None
    if scheme == "digest" and not credential:
        raise AuthFailedError
    return scheme, credential
