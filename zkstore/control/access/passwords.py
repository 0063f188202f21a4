"""Gives a role a new password, which exists only in a file.

The file is written first, and stays unless the role is known not to have the password. So no password is ever lost.
"""

import os
import secrets
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final

from zkstore.client import Client
from zkstore.control.access import members
from zkstore.control.access.names import DIGEST
from zkstore.control.access.outcome import Outcome
from zkstore.control.access.stored import StoredAcls
from zkstore.errors import AuthFailedError, ClientError
from zkstore.model.acl import ROLE, Identity, digest_id
from zkstore.storage import durable_files

_PASSWORD_BYTES: Final = 16
_OVER_HTTPS: Final = (
    "this password is for HTTPS and the web UI, where it also opens what world:anyone may use. Where the client port"
    " needs a certificate, add a program's own certificate to the role instead; never let programs share one"
)

type Add = Callable[[Identity, bool], Awaitable[Outcome]]
"""Adds a login to the role, or only previews that if the second argument is False."""


def file_of(user: str) -> Path:
    """Return the file for a user's password."""
    return Path(f"{user}.auth")


async def add_new(
    stored: StoredAcls,
    role: str,
    user: str,
    add: Add,
    *,
    algorithm: str,
    client_with: Callable[[bytes], Client],
    is_applied: bool,
) -> Outcome:
    """Make a password, add it to the role, and try it. `client_with` gives a new client with a digest credential."""
    credential = f"{user}:{secrets.token_hex(_PASSWORD_BYTES)}".encode()
    who = Identity(DIGEST, digest_id(credential, algorithm))
    file = file_of(user)
    outcome = await add(who, False)
    if os.path.lexists(file):
        raise ClientError(f"{file} exists, and may hold a password that is in use. Choose another name or directory")
    if is_applied:
        try:
            async with client_with(credential) as client:
                outcome = await _add_and_try(stored, StoredAcls(client, stored.timeout_s), role, who, add, credential)
        except AuthFailedError:
            raise ClientError("these servers accept no digest login") from None
    outcome.notes.append(_OVER_HTTPS)
    return outcome


async def _add_and_try(
    stored: StoredAcls, trial: StoredAcls, role: str, who: Identity, add: Add, credential: bytes
) -> Outcome:
    file = file_of(who.id.partition(":")[0])
    await trial.refresh()
    was_member = Identity(ROLE, role) in trial.caller

    _write(file, b"digest:" + credential + b"\n")
    try:
        outcome = await add(who, True)
        await trial.refresh()
        is_accepted = Identity(ROLE, role) in trial.caller
        if not is_accepted:
            await members.remove(stored, role, who, is_applied=True)
    except BaseException as error:
        if stored.may_have_written:
            error.add_note(f"{file} stays. Its password works if `zkstore access role:{role}` lists it")
        else:
            file.unlink()
        raise

    if not is_accepted:
        file.unlink()
        raise ClientError(
            "the servers did not accept the new password, so it was revoked and its file deleted. If they have"
            " another digestAlg, name it with --digest-algorithm"
        )
    if was_member:
        outcome.notes.append(f"the password was not tried, because your own login is in role:{role} too")
    return outcome


def _write(file: Path, content: bytes) -> None:
    """Create the file durably, for its owner only. Raises ClientError."""
    try:
        with open(file, "xb", opener=durable_files.owner_only_opener) as stream:
            try:
                stream.write(content)
                stream.flush()
                durable_files.sync_file(file)
                durable_files.sync_directory(file.parent)
            except BaseException:
                file.unlink()
                raise
    except OSError as error:
        raise ClientError(f"{file} cannot be written ({error.strerror}), so no password was added") from None
