"""The version of zkstore, and the ZooKeeper version that it reports to clients."""

from typing import Final

VERSION: Final = "0.14.0"

# Tools parse `MAJOR.MINOR.MICRO-<build>, built on <date>` from srvr, stat, mntr and envi, and use the number to decide
# which features are available. So the number is the protocol level, and the suffix identifies zkstore. The date has the
# format of ZooKeeper 3.6 and older, because go-zookeeper parses no other.
ZOOKEEPER_VERSION: Final = f"3.9.4-zkstore-{VERSION}, built on 01/01/2027 00:00 GMT"
