"""The shell's commands for authentication and ACLs."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from zkstore.cli.common.acl_format import exact_acl_value
from zkstore.cli.common.terminal import on_a_line
from zkstore.cli.shell import formatting
from zkstore.cli.shell.formatting import CommandResult
from zkstore.cli.shell.shell import Shell
from zkstore.cli.shell.syntax import Command, CommandLine, UsageError, check_path, data_of, parse_acl
from zkstore.client.operations import Operations
from zkstore.errors import NoAuthError, NoNodeError
from zkstore.model import acl as acls
from zkstore.model.acl import Acl, Identity
from zkstore.model.identity_names import NO_USER, identity_text
from zkstore.model.text_paths import parent_of
lazy from zkstore.cli.shell import recursive_writes
lazy from zkstore.cli.shell.live_shell import LiveShell

type Logins = Sequence[tuple[str, bytes | None]]


async def _get_acl(shell: Shell, line: CommandLine) -> CommandResult:
    acl, stat = await shell.client.get_acl(check_path(line.word(0)))
    shown = formatting.acl_lines(acl)
    if "-s" in line.flags:
        shown += "\n" + formatting.stat_block(stat)
    return CommandResult(shown, {"acl": exact_acl_value(acl), "stat": formatting.stat_value(stat)})


async def _set_acl(shell: LiveShell, line: CommandLine) -> CommandResult:
    path = check_path(line.word(0))
    acl = parse_acl(line.word(1))
    version = line.number("-v", default=-1)
    if "-R" in line.flags:
        if "--dry-run" in line.flags:
            return await recursive_writes.preview_set_acl(shell, path, acl)
        return await recursive_writes.set_acl(shell, path, acl, version, shows_stat="-s" in line.flags)
    if "--dry-run" in line.flags:
        raise UsageError("--dry-run needs -R; getAcl shows the ACL of one znode")
    stat = await shell.client.set_acl(path, acl, version=version)
    return CommandResult(formatting.stat_block(stat) if "-s" in line.flags else None, formatting.stat_value(stat))


async def _addauth(shell: Shell, line: CommandLine) -> CommandResult:
    scheme = line.word(0)
    credential = data_of(line.words[1]) if len(line.words) > 1 else None
    await shell.client.add_auth(scheme, credential)
    shell.added_logins.append((scheme, credential))
    return CommandResult()


def _logins_of(shell: Shell) -> Logins:
    return [*shell.settings.auth, *shell.added_logins]


def _without_own_password(logins: Logins, scheme: str, full_id: str) -> str:
    """Hide a digest user name that equals one of the client's credentials, because it may be a bare password.

    If a client logs in with "password" in place of "user:password", the password becomes its user name. Such a name
    can normally be recognised by the hash that follows it, but a reply to whoAmI does not include the hash.
    """
    user, colon, digest = full_id.partition(":")
    credentials = {credential.decode(errors="replace").removesuffix(":") for _, credential in logins if credential}
    return NO_USER + colon + digest if scheme == _DIGEST and user in credentials else full_id


async def _own_identities(client: Operations, logins: Logins) -> list[Identity]:
    reported = [(scheme or "", user or "") for scheme, user in await client.who_am_i()]
    return [Identity(scheme, _without_own_password(logins, scheme, user)) for scheme, user in reported]


async def _whoami(shell: Shell, line: CommandLine) -> CommandResult:
    identities = await _own_identities(shell.client, _logins_of(shell))
    lines = ["Auth scheme: User", *(on_a_line(f"{scheme}: {user}") for scheme, user in identities)]
    # As in zkCli.sh, the list shows a wrong password as a login, because the digest scheme accepts any password.
    if any(scheme == _SUPER for scheme, _ in identities):
        shell.print_error("you are the user super, and pass every ACL")
    elif (_DIGEST, _SUPER) in identities:
        shell.print_error("you are not the user super: the password is wrong, or this server has no superDigest")
    return CommandResult("\n".join(lines), [{"scheme": scheme, "user": user} for scheme, user in identities])


# --- `access`: explains why an operation is allowed or denied ------------------------------------------

_PERMISSIONS: Final = (
    ("read", acls.READ, "get, exists, ls, watches"),
    ("write", acls.WRITE, "set"),
    ("create", acls.CREATE, "create of children"),
    ("delete", acls.DELETE, "delete of children"),
    ("admin", acls.ADMIN, "setAcl"),
)
_PARENT_PERMISSION: Final = ("delete", acls.DELETE)
_PARENT_PERMISSION_FOR_NEW: Final = ("create", acls.CREATE)
_SUPER: Final = "super"
_DIGEST: Final = "digest"


class MatchedAcl(NamedTuple):
    """The entries of an ACL that apply to this client.

    Attributes:
        entries: the entries that certainly match.
        unsure: the entries that match if the client's password is right.
        other_passwords: the client's digest users that the ACL lists with a different password.
    """

    entries: list[Acl]
    unsure: list[Acl]
    other_passwords: list[str]

    def granting(self, permission: int) -> list[str]:
        """Return the matching entries that grant the permission, as `scheme:id`."""
        return _names(self.entries, permission)

    def perhaps_granting(self, permission: int) -> list[str]:
        """Return the entries that grant the permission if the password is right, or [] if it is granted anyway."""
        return [] if self.granting(permission) else _names(self.unsure, permission)


async def _access(shell: Shell, line: CommandLine) -> CommandResult:
    shown, value = await explain_own_rights(shell.client, _logins_of(shell), check_path(line.word(0)))
    return CommandResult("\n".join(shown), value)


async def explain_own_rights(client: Operations, logins: Logins, path: str) -> tuple[list[str], dict[str, object]]:
    """Return the lines and the JSON value that say what a client with these logins may do at a path, and why."""
    identities = await _own_identities(client, logins)
    names = [f"{identity.scheme}:{identity.id}" for identity in identities]
    shown = [f"you are {on_a_line(', '.join(names)) or 'nobody'}"]
    value: dict[str, object] = {"path": path, "identities": names}
    of_parent = _PARENT_PERMISSION
    try:
        matched = await _match_at(client, logins, path, identities)
    except NoNodeError:
        if path == "/":
            raise
        of_parent = _PARENT_PERMISSION_FOR_NEW
        shown.append(f"{path} does not exist")
    else:
        shown += _explain(path, matched)
        if matched is not None:
            value["permissions"] = {name: matched.granting(bit) for name, bit, _ in _PERMISSIONS}
            value["if_password_is_right"] = {name: matched.perhaps_granting(bit) for name, bit, _ in _PERMISSIONS}
    if path != "/":
        shown += await _explain_parent(client, logins, path, identities, *of_parent)
    return shown, value


def _explain(path: str, matched: MatchedAcl | None) -> list[str]:
    """Return one line for each permission on `path`."""
    if matched is None:
        return [f"{path}: you need read or admin to see its ACL, and you have neither"]
    return [
        *(_line(name, f"on {path}", matched, bit, use) for name, bit, use in _PERMISSIONS),
        *_other_passwords(path, matched),
    ]


async def _explain_parent(
    client: Operations, logins: Logins, path: str, identities: list[Identity], name: str, permission: int
) -> list[str]:
    """Explain whether the client may create or delete `path`, which depends on the parent's ACL."""
    parent = parent_of(path)
    matched = await _match_at(client, logins, parent, identities)
    if matched is None:
        return [f"{name} of {path} itself needs {name} on {parent}, whose ACL you may not see"]
    line = _line(name, f"on {parent}", matched, permission, f"{name} of {path} itself")
    return [line, *_other_passwords(parent, matched)]


def _other_passwords(path: str, matched: MatchedAcl) -> list[str]:
    return [
        f"the ACL of {path} names {on_a_line(name)} with a different password than yours"
        for name in matched.other_passwords
    ]


def _line(name: str, where: str, matched: MatchedAcl, permission: int, use: str) -> str:
    granted = matched.granting(permission)
    perhaps = matched.perhaps_granting(permission)
    verdict = "no"
    if granted:
        verdict = f"yes, by {on_a_line(', '.join(granted))}"
    elif perhaps:
        verdict = f"by {on_a_line(', '.join(perhaps))}, if your password matches"
    return f"{name} {where} ({use}): {verdict}"


async def _match_at(client: Operations, logins: Logins, path: str, identities: list[Identity]) -> MatchedAcl | None:
    """Match a znode's ACL against this client, or return None if it may not read the ACL. Raises NoNodeError."""
    try:
        acl, _ = await client.get_acl(path)
    except NoAuthError:
        return None
    shown = tuple(entry._replace(id=_without_own_password(logins, entry.scheme, entry.id)) for entry in acl)
    return match_acl(shown, identities)


def match_acl(acl: tuple[Acl, ...], identities: list[Identity]) -> MatchedAcl:
    """Determine which entries of an ACL, as the server returned it, match this client.

    The server reports only the user names of the client's digest identities. Whether a password matches is inferred
    from the ACL's form: a client with admin permission sees it in full, and one with only read sees redacted digests.
    """
    if acls.has_super(identities):
        return MatchedAcl([Acl(acls.ALL, _SUPER, "")], [], [])
    if not acl:  # An empty ACL allows everything. `_name` recognises this stand-in by its empty scheme.
        return MatchedAcl([Acl(acls.ALL, "", "")], [], [])

    users = {identity.id for identity in identities if identity.scheme == _DIGEST}
    certain = [entry for entry in acl if entry.scheme != _DIGEST and _matches(entry, identities)]
    named = [entry for entry in acl if entry.scheme == _DIGEST and _user_of(entry) in users]
    is_redacted = any(map(_is_redacted, acl))
    # A redacted ACL shows that the client lacks admin, so no entry that grants admin can match it.
    possible = [entry for entry in named if not (is_redacted and entry.perms & acls.ADMIN)]

    # The server has shown the ACL, so some entry gives this client the permission to see it. If only one entry can
    # have done so, the client's password matches that entry.
    shown_for = acls.READ if is_redacted else acls.ADMIN
    reasons = [entry for entry in possible if entry.perms & shown_for]
    if len(reasons) == 1 and not any(entry.perms & shown_for for entry in certain):
        certain += reasons
        possible.remove(reasons[0])
    other_passwords = {f"{_DIGEST}:{_user_of(entry)}": None for entry in named if entry not in certain + possible}
    return MatchedAcl([entry for entry in acl if entry in certain], possible, list(other_passwords))


def _matches(entry: Acl, identities: list[Identity]) -> bool:
    """Return whether the entry names one of the identities, whichever permissions it grants."""
    return acls.allows((entry._replace(perms=acls.ALL),), acls.ALL, identities)


def _is_redacted(entry: Acl) -> bool:
    """Return whether the server has hidden the entry's digest. Redacting such an entry again changes nothing."""
    return entry.scheme == _DIGEST and acls.redact((entry,)) == (entry,)


def _user_of(entry: Acl) -> str:
    return entry.id.partition(":")[0]


def _names(entries: list[Acl], permission: int) -> list[str]:
    return [_name(entry) for entry in entries if entry.perms & permission]


def _name(entry: Acl) -> str:
    if not entry.scheme:
        return "an empty ACL"
    return identity_text((entry.scheme, entry.id))


COMMANDS = (
    Command("getAcl", "[-s] path", _get_acl, flags=("-s",), min_words=1, max_words=1),
    Command(
        "setAcl",
        "[-s] [-v version] [-R] path acl [--dry-run]",
        _set_acl,
        flags=("-s", "-R", "--dry-run"),
        value_options=("-v",),
        min_words=2,
        max_words=2,
    ),
    Command("addauth", "scheme auth", _addauth, min_words=1, max_words=2, binary_word=1),
    Command("whoami", "", _whoami),
    Command("access", "path", _access, min_words=1, max_words=1),
)
