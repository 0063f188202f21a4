"""Tells a setting's znode from a folder, which has one znode for each value, as is usual in etcd and Consul.

A setting reads only its own znode. On a folder, it would run on its default and ignore the values below it.
"""

from contextlib import suppress
from typing import Any, Final, Union, get_args, get_origin

from zkstore.client.operations import Operations
from zkstore.client.recipes.setting.dumps import MAPPINGS, is_dataclass, is_model, keys_read
from zkstore.client.recipes.setting.misspellings import letters_of
from zkstore.client.recipes.setting.types import Recursion, fields_of
from zkstore.errors import NoAuthError, NoNodeError
from zkstore.model.text_paths import child_of

PUSHED_FOLDER: Final = (
    "it is the listing of a pushed folder, and a setting reads one file; add the file's name to the path, or follow"
    " the whole folder with client.mirror"
)

_CHILDREN_MAX: Final = 20_000  # More are a queue's items or the like, and slow to list.
_READS_MAX: Final = 20


def advice_for(path: str, child: str) -> str:
    """Return the message for an empty znode that has a value of the setting in `child`."""
    return (
        f"{path} is empty, but {child} has a value, which the setting would ignore: it reads only its own znode. Store"
        f" all keys in {path} as one JSON object, or open a setting for each child, or follow them with client.mirror."
        f" If that child belongs to another program, store {{}} in {path}"
    )


async def value_below(ops: Operations, path: str, kind: Any) -> str | None:
    """Return the path of a znode below `path` that holds a value for a key of `kind`, or None if none is found.

    Locks, elections and groups may be named like a key too, but their znodes are empty or ephemeral.
    """
    waiting = await _fields_below(ops, path, kind)
    for _ in range(_READS_MAX):
        if not waiting:
            break
        child, child_kind = waiting.pop(0)
        with suppress(NoNodeError, NoAuthError):
            data, stat = await ops.get(child)
            if not data:
                waiting += await _fields_below(ops, child, child_kind)
            elif not stat.ephemeral_owner:
                return child
    return None


async def _fields_below(ops: Operations, path: str, kind: Any) -> list[tuple[str, Any]]:
    """Return the children that are named like a key of `kind`, each with that key's type. A dict takes any key."""
    members = _members_of(kind)
    fields = {letters_of(name): part for member in members for name, part in _fields_of(member).items()}
    mappings = [each for each in members if (get_origin(each) or each) in MAPPINGS]
    if not (fields or mappings):
        return []
    stat = await ops.exists(path)
    if stat is None or not 0 < stat.num_children <= _CHILDREN_MAX:
        return []
    value_kind = (get_args(mappings[0]) or [Any])[-1] if mappings else None
    kinds = {name: fields.get(letters_of(name), value_kind) for name in sorted(await ops.children(path))}
    return [(child_of(path, name), part) for name, part in kinds.items() if part is not None]


def _members_of(kind: Any) -> list[Any]:
    if isinstance(kind, Recursion):
        return _members_of(kind.kind)
    return [each for part in get_args(kind) for each in _members_of(part)] if get_origin(kind) is Union else [kind]


def _fields_of(kind: Any) -> dict[str, Any]:
    if is_model(kind):
        fields = kind.model_fields.items()
        return {key: field.annotation for name, field in fields for key in (name, *keys_read(kind, name))}
    if is_dataclass(get_origin(kind) or kind):
        return fields_of(kind)
    return {}
