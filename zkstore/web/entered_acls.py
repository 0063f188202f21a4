"""Converts an ACL that a user has entered into the ACL to store, by hashing its passwords.

A password that is stored in place of its hash would match no user, and readers of the ACL could see it.
"""

import base64
import hashlib
from collections.abc import Mapping
from typing import Any

from zkstore.errors import StorageError
from zkstore.model import acl as acls
from zkstore.model.acl import Acl
from zkstore.model.escaping import quoted
from zkstore.model.identity_names import NO_USER, shown_id
from zkstore.restoring import planner
from zkstore.web import parameters


def parse(given: Mapping[str, Any], path: str, shown: tuple[Acl, ...], algorithm: str) -> tuple[Acl, ...]:
    """Return the field `acl`, with hashes in place of passwords. Raises ValueError or StorageError.

    A digest entry has its password in `password`, or in its `id` after the colon. `shown` is the stored ACL that the
    form displayed. An id that occurs in `shown` was not edited, so it is never treated as containing a password.
    """
    unedited = {entry.id for entry in shown if entry.scheme == "digest"}
    stored_ids = {shown_id("digest", each): each for each in unedited}
    acl = []
    for entered, fields in zip(parameters.acl_of(given), given["acl"], strict=True):
        password = parameters.text(fields, "password")
        entry = _as_stored(entered, password, stored_ids)
        credential = _credential(path, entry, password, unedited, algorithm)
        acl.append(entry._replace(id=acls.digest_id(credential.encode(), algorithm)) if credential else entry)
    return tuple(acl)


def _as_stored(entry: Acl, password: str, stored_ids: Mapping[str, str]) -> Acl:
    """Return the entry with its stored id, if the browser was sent a placeholder for that id. Raises ValueError.

    A digest id may have a password in place of the user's name, so the browser gets `NO_USER` instead of such a name.
    `stored_ids` maps each id as it was shown to the stored one.
    """
    if entry.scheme != "digest" or not entry.id.startswith(NO_USER):
        return entry
    if password or entry.id not in stored_ids:
        raise ValueError(f"{NO_USER} is no user's name; enter a user and a password, or remove the entry")
    return entry._replace(id=stored_ids[entry.id])


def _credential(path: str, entry: Acl, password: str, unedited: set[str], algorithm: str) -> str | None:
    """Return user:password, or None if the entry is stored as it is."""
    if entry.scheme != "digest":
        return None
    user, _, secret = entry.id.partition(":")
    if not user and (password or entry.id not in unedited):
        raise ValueError("a digest entry has no user; enter a user and a password, or remove the entry")
    if password:
        return f"{user}:{password}"
    # A hash covers the user's name too, so under another name it matches no password.
    is_renamed = entry.id not in unedited and any(secret == each.partition(":")[2] for each in unedited)
    if is_renamed or not (secret or entry.id in unedited):
        raise ValueError(f"the digest user {quoted(user)} is new in this ACL; enter that user's password")
    try:
        planner.check_acl(path, (entry,))
    except StorageError as error:
        raise StorageError(error.problem, advice="Enter that user's password, or remove the entry") from None
    return entry.id if entry.id not in unedited and _has_password(entry.id, algorithm) else None


def _has_password(user: str, algorithm: str) -> bool:
    """Return whether the text after the user name is a password, which is anything that cannot be a hash."""
    _, colon, secret = user.partition(":")
    try:
        return bool(colon) and len(base64.b64decode(secret, validate=True)) != hashlib.new(algorithm).digest_size
    except ValueError:
        return True
