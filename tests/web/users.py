"""Users that tests log in as."""

from zkstore.client import Acl
from zkstore.model import acl as acls

ALICE = (Acl(31, "digest", acls.digest_id(b"alice:pw")),)
ALICE_AND_OPS = (*ALICE, Acl(acls.ALL & ~acls.ADMIN, "digest", acls.digest_id(b"ops:pw")))
