"""The bytes with which Apache ZooKeeper's snapshots and txn logs begin, unless they are compressed."""

from typing import Final

SNAPSHOT: Final = b"ZKSN"
LOG: Final = b"ZKLG"
