"""ClickHouse Keeper's extensions of the client protocol, and the znodes that announce them.

After each handshake, ClickHouse reads `FEATURE_FLAGS`, outside any chroot. If that is missing it reads `API_VERSION`,
and if that is missing too, it sends only ZooKeeper's own requests. Keeper's requests are defined in `records`.
"""

from collections.abc import Collection
from enum import IntEnum
from typing import Final

FEATURE_FLAGS: Final = b"/keeper/feature_flags"
API_VERSION: Final = b"/keeper/api_version"
MAX_REQUEST_SIZE: Final = b"/keeper/max_request_size"
AVAILABILITY_ZONE: Final = b"/keeper/availability_zone"


class Feature(IntEnum):
    """The feature flags that zkstore knows, by Keeper's names. The value is the number of the flag's bit."""

    FILTERED_LIST = 0
    MULTI_READ = 1
    CHECK_NOT_EXISTS = 2
    CREATE_IF_NOT_EXISTS = 3
    REMOVE_RECURSIVE = 4
    MULTI_WATCHES = 5
    CHECK_STAT = 6
    PERSISTENT_WATCHES = 7
    CREATE_WITH_STATS = 8
    TRY_REMOVE = 9
    LIST_WITH_STAT_AND_DATA = 10
    GET_CHILDREN_RECURSIVE = 11
    CREATE_TTL = 12
    MAX_REQUEST_SIZE = 14


class ListKind(IntEnum):
    """The children that a filteredList returns. Container and TTL znodes count as persistent."""

    ALL = 0
    PERSISTENT = 1
    EPHEMERAL = 2


def encode_features(features: Collection[Feature]) -> bytes:
    """Return the data of `FEATURE_FLAGS`. Flag 0 is the highest bit of the first byte."""
    return sum(0x8000 >> feature for feature in features).to_bytes(2, "big")


def decode_features(data: bytes) -> frozenset[Feature]:
    """Return the known features that the data of `FEATURE_FLAGS` announces."""
    bits = int.from_bytes(data[:2].ljust(2, b"\0"), "big")
    return frozenset(feature for feature in Feature if bits & (0x8000 >> feature))
