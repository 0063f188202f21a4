"""A user that tests log in as."""

from __future__ import annotations

from zkstore.client import Acl
from zkstore.model import acl as acls

ALICE = (Acl(31, "digest", acls.digest_id(b"alice:pw")),)
