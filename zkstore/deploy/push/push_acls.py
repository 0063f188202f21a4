"""Decides the ACLs of a push's new znodes, and keeps it from publishing a closed file. Existing ACLs never change."""

from collections.abc import Iterable, Mapping, Sequence, Set
from typing import NamedTuple

from zkstore.client.client import Client
from zkstore.client.new_acls import UNREADABLE, AclNeededError, acl_of_value, acls_of
from zkstore.deploy.push.push_plan import Operation, Verb
from zkstore.model.acl import Acl, is_hidden
from zkstore.model.public import is_public
from zkstore.model.text_paths import parent_of


class Access(NamedTuple):
    """The ACLs of a push, and what they would publish.

    Attributes:
        acls: the ACL of each new znode.
        offer: an `--acl` that would accept the refused files and change no ACL, or () if there is none.
        stay_public: the changed files that everybody may read, despite a private `--acl`.
    """

    acls: dict[str, tuple[Acl, ...]]
    refusals: Sequence[str] = ()
    offer: tuple[Acl, ...] = ()
    stay_public: Sequence[str] = ()


async def decide(
    client: Client, steps: Sequence[Operation], given: tuple[Acl, ...] | None, *, files: Set[str], closed: Set[str]
) -> Access:
    """Judge a plan's steps. `given` is `--acl`, `files` are the paths of all files, and `closed` is a part of them."""
    try:
        new = await _of_new_znodes(client, steps, given)
    except AclNeededError as error:
        return Access({}, [str(error)])
    if given and is_public(given):  # The user has said that everybody may read the files.
        return Access(new)

    changed = [step.path for step in steps if step.verb is Verb.SET and step.path in (files if given else closed)]
    written = new | await acls_of(client, changed)
    if published := [path for path in written if path in closed and is_public(written[path])]:
        reason = "everybody could read {}, but its file is closed to other users"
        # `--acl` applies to all new znodes, so it must not be wider than what any of them gets now.
        offer, *others = {*new.values(), *(written[path] for path in published)}
        is_safe = not others and not any(map(is_hidden, offer))
        advice = (
            "for a secret, give a new znode a private --acl, and close an existing one with `zkstore shell setAcl`."
            " Otherwise open the file and its folders with `chmod o+rX`"
        )
        return Access(new, [*map(reason.format, published), advice], offer if is_safe else ())

    is_unused = given and not new and any(step.verb is not Verb.CHECK for step in steps)
    if is_unused:
        unwritten = await acls_of(client, (step.path for step in steps if step.path not in written))
        if all(map(is_public, (written | unwritten).values())):
            reason = "--acl is only for new znodes, and everybody may read all of these; close them first, with"
            return Access(new, [f"{reason} `zkstore shell setAcl -R`, or leave out --acl"])
    return Access(new, stay_public=[path for path, acl in written.items() if path not in new and is_public(acl)])


async def digest_refusals(
    client: Client, steps: Sequence[Operation], shared: Iterable[str], new: Mapping[str, tuple[Acl, ...]]
) -> list[str]:
    """Refuse to put the digest of a closed znode into a public listing. Each of `shared` exists, or is in `new`."""
    written = {step.path for step in steps if step.verb in (Verb.CREATE, Verb.SET)}
    listed = [path for path in shared if parent_of(path) in written]
    acls = {**new, **await acls_of(client, {*map(parent_of, listed)} - new.keys())}
    published = [path for path in listed if is_public(acls.get(parent_of(path), UNREADABLE))]
    acls |= await acls_of(client, {*published} - new.keys())
    return [
        f"{path} is closed, but everybody could test guesses against its digest in {parent_of(path)};"
        " give a --merge that does not match it, or close the folder too"
        for path in published
        if path in acls and not is_public(acls[path])
    ]


async def _of_new_znodes(
    client: Client, steps: Sequence[Operation], given: tuple[Acl, ...] | None
) -> dict[str, tuple[Acl, ...]]:
    # One znode stands for all that have its ACL. A value that everybody may read already cannot leak.
    deletes = await acls_of(client, (step.path for step in steps if step.verb is Verb.DELETE))
    deleted = list({acl: path for path, acl in deletes.items() if not is_public(acl)}.values())
    created = [step.path for step in steps if step.verb is Verb.CREATE]
    below: dict[str, tuple[Acl, ...]] = {}
    for path in created:
        if (parent := parent_of(path)) not in below:
            below[parent] = await acl_of_value(client, parent, given, deleted=deleted)
        below[path] = below[parent]
    return {path: below[path] for path in created}
