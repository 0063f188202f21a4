"""A trial's rewrite of a listing, which proves to the hosts that the offer's author may write in that folder.

The rewrite stays even if the trial fails, so it must mean nothing:

- Each file remains push's or another writer's, as it was. The header's `zxid` keeps the old bound.
- A listing that an undo or a restore has written remains one.
- Undo and the web UI can recognise it (`listing_comparison`), and look through it at the last deploy.
"""

from collections.abc import Container, Iterable

from zkstore.deploy.formats import fleets, listing
from zkstore.deploy.formats.listing import Header
from zkstore.model.stat import Stat
from zkstore.model.text_paths import ancestors


def folders_to_rewrite(changed: Iterable[str], existing: Container[str]) -> set[str]:
    """Return the nearest existing znode above each changed path. The offering txn must set all of them."""
    nearest = (next((folder for folder in ancestors(path) if folder in existing), None) for path in changed)
    return {folder for folder in nearest if folder is not None}


def is_plain_file(data: bytes | None, stat: Stat) -> bool:
    """Return whether a znode counts as missing in `folders_to_rewrite` if the offer turns it into a folder.

    Its rewrite would look like an edit. And who may write its parent may offer any value for it anyway.
    """
    return not stat.num_children and not listing.is_listing(data)


def rewritten(path: str, data: bytes | None, stat: Stat) -> bytes | None:
    """Return the value that a trial gives this folder, in a set that checks `stat.version`.

    A value that is no listing stays as it is. Raises ListingVersionError.
    """
    found = listing.parse_to_rewrite(path, data)
    if found is None or not (found.marks or found.header):
        return data
    zxid, old, new = found.pushed_zxid(stat), found.header, Header.after_write(stat)
    if zxid is not None:  # Listing 1 cannot keep a bound, so it becomes listing 2.
        header = (old or new)._replace(czxid=new.czxid, version=new.version, zxid=zxid)
        return listing.encode_version_2(found.marks, header)
    if old is not None and old.czxid == new.czxid and old.version >= new.version:
        # It was copied from another history, and sets would count the folder's version up to it.
        return listing.encode_version_2(found.marks, old._replace(version=listing.NO_VERSION))
    return data


def with_first_fleet(path: str, data: bytes | None, stat: Stat, group: str, wait: int) -> bytes | None:
    """Like `rewritten`, for the write that names a folder's first fleet before its trial. It makes no file push's."""
    if data and data != listing.encode(()):
        return fleets.with_fleet(rewritten(path, data, stat), group, wait)
    return listing.encode_version_2({}, Header.after_write(stat)._replace(zxid=stat.mzxid, group=group, wait=wait))
