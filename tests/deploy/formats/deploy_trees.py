"""Pushed znodes for the tests of listings and of the hosts' table."""

from zkstore.deploy.formats import listing
from zkstore.deploy.formats.listing import Header
from zkstore.model.stat import Stat


def stat(mzxid, *, czxid=1, version=1, children=0, pzxid=1, owner=0):
    return Stat(czxid, mzxid, 0, 0, version, 0, 0, owner, 0, children, pzxid)


def folder(names, zxid, label=None, **notes):
    """Return a folder that a push has written in the txn `zxid`. `names` may give their marks."""
    marks = names if isinstance(names, dict) else dict.fromkeys(names, listing.NO_MARK)
    return listing.encode_version_2(marks, Header(1, 1, label=label, **notes)), stat(zxid, children=len(marks))


def file(zxid, data=b"", **fields):
    return data, stat(zxid, **fields)
