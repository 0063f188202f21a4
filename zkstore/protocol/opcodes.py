"""The constants of the client protocol: opcodes, reserved xids, flags and modes.

`Opcode` is the one table that describes the request types. The sets below it are derived from its rows.
The constants for watch kinds and event types are in `zkstore.model.watches`.
"""

from enum import Enum, IntEnum, auto
from typing import Final, Self


class Trait(Enum):
    """A property that several request types share."""

    WRITE = auto()  # It goes through the leader. The client's own server replies to all other requests.
    IN_MULTI = auto()  # It may be an operation of a multi.
    IN_MULTI_READ = auto()  # It may be an operation of any multiRead.
    IN_KEEPER_MULTI_READ = auto()  # It may be an operation of a multiRead only in ClickHouse Keeper's form.
    EPHEMERAL = auto()  # Its flags may ask for an ephemeral znode.
    OWN_ACL = auto()  # The estimate of this write's cost uses the znode's own ACL, and not the parent's.
    WALK = auto()  # It reads a whole subtree, so its cost is unknown until it is done.
    NO_PATH = auto()  # It is not about one znode.
    UNTHROTTLED = auto()  # No throttle or rate limit applies, because the session or later requests rely on it.
    # Each of the following traits groups the variants of one operation.
    CREATE = auto()
    DELETE = auto()
    CHECK = auto()
    LIST = auto()
    MULTI = auto()
    LOGIN = auto()
    SET_WATCHES = auto()


class Opcode(IntEnum):
    """The request types (RequestHeader.type). Servers know no other numbers.

    Each row has the number, the abbreviation that `cons` prints for a connection's last operation, and the traits.
    """

    abbreviation: str
    traits: tuple[Trait, ...]

    def __new__(cls, number: int, abbreviation: str = "", *traits: Trait) -> Self:
        assert abbreviation, f"opcode {number} needs an abbreviation"  # The default lets mypy accept `Opcode(number)`.
        member = int.__new__(cls, number)
        member._value_ = number
        member.abbreviation = abbreviation
        member.traits = traits
        return member

    NOTIFICATION = 0, "NA"
    CREATE = 1, "CREA", Trait.WRITE, Trait.CREATE, Trait.IN_MULTI, Trait.EPHEMERAL
    DELETE = 2, "DELE", Trait.WRITE, Trait.DELETE, Trait.IN_MULTI
    EXISTS = 3, "EXIS", Trait.IN_KEEPER_MULTI_READ
    GET_DATA = 4, "GETD", Trait.IN_MULTI_READ
    SET_DATA = 5, "SETD", Trait.WRITE, Trait.IN_MULTI, Trait.OWN_ACL
    GET_ACL = 6, "GETA"
    SET_ACL = 7, "SETA", Trait.WRITE, Trait.OWN_ACL
    GET_CHILDREN = 8, "GETC", Trait.LIST, Trait.IN_MULTI_READ
    SYNC = 9, "SYNC"
    PING = 11, "PING", Trait.NO_PATH, Trait.UNTHROTTLED
    GET_CHILDREN2 = 12, "GETC", Trait.LIST, Trait.IN_KEEPER_MULTI_READ
    CHECK = 13, "NA", Trait.CHECK, Trait.IN_MULTI, Trait.OWN_ACL  # inside a multi only
    MULTI = 14, "MULT", Trait.WRITE, Trait.MULTI
    CREATE2 = 15, "CREA", Trait.WRITE, Trait.CREATE, Trait.IN_MULTI, Trait.EPHEMERAL
    RECONFIG = 16, "RECO", Trait.WRITE, Trait.NO_PATH
    CHECK_WATCHES = 17, "CHKW"
    REMOVE_WATCHES = 18, "REMW"
    CREATE_CONTAINER = 19, "CREA", Trait.WRITE, Trait.CREATE, Trait.IN_MULTI
    DELETE_CONTAINER = 20, "NA"  # internal to servers
    CREATE_TTL = 21, "CREA", Trait.WRITE, Trait.CREATE, Trait.IN_MULTI
    MULTI_READ = 22, "MLTR", Trait.MULTI
    AUTH = 100, "NA", Trait.LOGIN, Trait.NO_PATH, Trait.UNTHROTTLED
    SET_WATCHES = 101, "SETW", Trait.SET_WATCHES, Trait.NO_PATH
    SASL = 102, "NA", Trait.LOGIN, Trait.NO_PATH, Trait.UNTHROTTLED
    GET_EPHEMERALS = 103, "GETE"
    GET_ALL_CHILDREN_NUMBER = 104, "GETACN", Trait.WALK
    SET_WATCHES2 = 105, "STW2", Trait.SET_WATCHES, Trait.NO_PATH
    ADD_WATCH = 106, "ADDW"
    WHO_AM_I = 107, "HOMI", Trait.NO_PATH
    # ClickHouse Keeper's requests; see `zkstore.protocol.keeper`.
    FILTERED_LIST = 500, "GETC", Trait.LIST, Trait.IN_KEEPER_MULTI_READ
    CHECK_NOT_EXISTS = 501, "CHEC", Trait.WRITE, Trait.CHECK, Trait.IN_MULTI
    CREATE_IF_NOT_EXISTS = 502, "CREA", Trait.WRITE, Trait.CREATE, Trait.IN_MULTI, Trait.EPHEMERAL
    REMOVE_RECURSIVE = 503, "DELE", Trait.WRITE, Trait.DELETE, Trait.IN_MULTI
    CHECK_STAT = 504, "CHEC", Trait.WRITE, Trait.CHECK, Trait.IN_MULTI
    TRY_REMOVE = 505, "DELE", Trait.WRITE, Trait.DELETE, Trait.IN_MULTI
    LIST_WITH_STAT_AND_DATA = 506, "GETC", Trait.LIST, Trait.IN_KEEPER_MULTI_READ
    GET_CHILDREN_RECURSIVE = 507, "GETC", Trait.LIST, Trait.IN_KEEPER_MULTI_READ, Trait.WALK
    ERROR = -1, "NA"  # as the type of a multi's result, and of its terminator
    CREATE_SESSION = -10, "SESS"  # internal to servers
    CLOSE_SESSION = -11, "CLOS", Trait.WRITE, Trait.NO_PATH, Trait.UNTHROTTLED


def int_set(*members: int) -> frozenset[int]:
    """Return a set of plain ints. A look-up of a small number is several times faster there than among enum members."""
    return frozenset(map(int, members))


def opcodes_with(*traits: Trait) -> frozenset[int]:
    """Return the opcodes that have any of these traits."""
    return int_set(*[opcode for opcode in Opcode for trait in traits if trait in opcode.traits])


WRITES: Final[frozenset[int]] = opcodes_with(Trait.WRITE)
CREATES: Final[frozenset[int]] = opcodes_with(Trait.CREATE)
PLAIN_CREATES: Final[frozenset[int]] = opcodes_with(Trait.EPHEMERAL)
DELETES: Final[frozenset[int]] = opcodes_with(Trait.DELETE)
CHECKS: Final[frozenset[int]] = opcodes_with(Trait.CHECK)
LISTS: Final[frozenset[int]] = opcodes_with(Trait.LIST)
MULTIS: Final[frozenset[int]] = opcodes_with(Trait.MULTI)
LOGINS: Final[frozenset[int]] = opcodes_with(Trait.LOGIN)
SETTING_WATCHES: Final[frozenset[int]] = opcodes_with(Trait.SET_WATCHES)
WITHOUT_PATH: Final[frozenset[int]] = opcodes_with(Trait.NO_PATH)
UNTHROTTLED: Final[frozenset[int]] = opcodes_with(Trait.UNTHROTTLED)

KEEPER_OPCODES: Final = frozenset(opcode for opcode in Opcode if opcode >= Opcode.FILTERED_LIST)
KEEPER_WRITES: Final = frozenset(opcode for opcode in KEEPER_OPCODES if opcode in WRITES)
KEEPER_READS: Final = KEEPER_OPCODES - KEEPER_WRITES
CONDITIONAL_WRITES: Final[frozenset[int]] = KEEPER_WRITES - CHECKS
"""Keeper's writes other than its checks. Such a request does not tell how many znodes will change."""

ABBREVIATIONS: Final[dict[int, str]] = {opcode: opcode.abbreviation for opcode in Opcode}

XID_NOTIFICATION: Final = -1
XID_PING: Final = -2
XID_AUTH: Final = -4
XID_SET_WATCHES: Final = -8
XID_EXPIRY: Final = -11  # A test's proxy closes a session with this xid, to have it logged as an expiry.


class CreateMode(IntEnum):
    """The kind of znode to create, in `CreateRequest.flags`."""

    PERSISTENT = 0
    EPHEMERAL = 1
    PERSISTENT_SEQUENTIAL = 2
    EPHEMERAL_SEQUENTIAL = 3
    CONTAINER = 4
    TTL = 5
    TTL_SEQUENTIAL = 6


EPHEMERAL_MODES: Final = int_set(CreateMode.EPHEMERAL, CreateMode.EPHEMERAL_SEQUENTIAL)
"""The modes that create a znode owned by a session."""
SEQUENTIAL_MODES: Final = int_set(*[mode for mode in CreateMode if mode.name.endswith("SEQUENTIAL")])

STATE_SYNC_CONNECTED: Final = 3
"""The only WatcherEvent.state that servers send."""


class AddWatchMode(IntEnum):
    """Whether a persistent watch covers one znode or its whole subtree.

    watch = await client.add_watch("/jobs", AddWatchMode.PERSISTENT_RECURSIVE)
    """

    PERSISTENT = 0
    PERSISTENT_RECURSIVE = 1
