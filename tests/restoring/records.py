"""Records and ACLs for the tests of plans."""

from zkstore.model import acl as acls
from zkstore.model import record
from zkstore.model.stat import Stat

APP = (acls.Acl(acls.ALL, "digest", acls.digest_id(b"app:pw")),)
OPS = (acls.Acl(acls.ALL, "digest", acls.digest_id(b"ops:pw")),)


def znode(acl=acls.OPEN_ACL, data=b"", counter=0, *, czxid=1, version=0, aversion=0, owner=0):
    stat = Stat(czxid, czxid, 0, 0, version, 2 * counter, aversion, owner, len(data), 0, czxid)
    return record.make(data, stat, acl, owner)
