"""The kinds of warning and of fault. `zkstore status` needs them without the rest of the server."""

from enum import Enum, StrEnum


class WarningKind(StrEnum):
    """What a warning is about. The values appear in JSON and as a metric's label."""

    BACKUP = "backup"
    CERTIFICATE = "certificate"
    DAMAGE = "damage"
    DISK = "disk"
    LARGE_VALUE = "large_value"
    LARGE_LIST = "large_list"
    FORK = "fork"


class FaultKind(StrEnum):
    """What a fault is about. The values appear in JSON and as a metric's label."""

    MISSING = "missing"
    NO_MEMBER = "no_member"
    NO_LEADER = "no_leader"
    CATCHING_UP = "catching_up"
    LAG = "lag"
    NO_COMMITS = "no_commits"
    DISK = "disk"
    MEMORY = "memory"
    CONNECTIONS = "connections"
    NETWORK = "network"
    CERTIFICATE = "certificate"
    DUPLICATE_ID = "duplicate_id"
    FORK = "fork"
    ACCESS = "access"
    OLD_SERVER = "old_server"


class AccessRule(Enum):
    """What must be equal on all members, so that they admit the same clients and servers. The names appear in JSON."""

    SUPER = "super's password or the super users (superDigest, superUser)"
    USERS = "the SASL users or their passwords (java.security.auth.login.config)"
    LOGIN = "whether clients need a certificate or a login (clientPort, ssl.clientAuth, enforce.auth.*)"
    ACL = "how they check ACLs (skipACL, letAnySaslUserDoX, DigestAuthenticationProvider.*)"
    CA = "the authorities for clients (ssl.trustStore.location)"
    CRL = "the revoked clients (zkstore.tlsCrlFile)"
    SECRET = "the secrets that they accept (zkstore.ensembleSecretFile)"
    PEER_CA = "the authorities for servers (ssl.quorum.trustStore.location)"
    PEER_CRL = "the revoked servers (zkstore.quorumTlsCrlFile)"
