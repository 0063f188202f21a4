"""Where zkstore deliberately does not behave as Apache ZooKeeper 3.8.0 does, and why.

The manual lists these differences. `tools/apache/differential/known_differences.py` says, by the same names, how the
differential test treats each. `CONFIGURATION` has the differences in how files and variables are read.
"""

from typing import Final, NamedTuple


class KnownDifference(NamedTuple):
    """One row of the manual's table: what differs, and why. `is_in_3_9` if ZooKeeper 3.9 behaves as zkstore does."""

    what: str
    why: str
    is_in_3_9: bool = False


DIFFERENCES: Final = {
    "event zxid": KnownDifference(
        "A watch event's header has the zxid of the txn that fired it. Apache's server sends -1.",
        "Apache ZooKeeper 3.9 does the same. Clients need it to order events and reads.",
        is_in_3_9=True,
    ),
    "exists needs read": KnownDifference(
        "The request `exists` needs READ permission, and watch events go only to clients that may read the znode. "
        "This also applies to watches that a client restores with setWatches after a reconnection.",
        "Apache ZooKeeper 3.8.4 and 3.9.2 added these checks (CVE-2024-23944), and 3.9.6 did so for setWatches.",
        is_in_3_9=True,
    ),
    "withheld events": KnownDifference(
        "If a znode changes while a client may not read it, the client's one-shot watch is kept. It fires if the "
        "client later logs in and gains READ permission. Apache's server drops the watch.",
        "If the watch vanished, the client could tell that a protected znode had changed.",
    ),
    "closed znodes counted": KnownDifference(
        "getAllChildrenNumber does not count the descendants of a znode that the client may not read. Apache's server "
        "counts them.",
        "getChildren would not list those descendants, and their number reveals activity.",
    ),
    "kinds of watches": KnownDifference(
        "checkWatches and removeWatches accept the watcher types 4 (persistent) and 5 (persistent recursive). Apache's "
        "server answers -5 (MarshallingError).",
        "Apache ZooKeeper 3.9 accepts them, and its clients send them.",
        is_in_3_9=True,
    ),
    "stats in a multi": KnownDifference(
        "In a multi, create2, createContainer and createTTL return a Stat. Apache's server returns only the path.",
        "Apache ZooKeeper 3.8.2 and 3.9 do the same, and clients that ask for the Stat expect it.",
        is_in_3_9=True,
    ),
    "odd paths": KnownDifference(
        "Some replies repeat the request's path. If that path is not UTF-8, or has characters above U+FFFF, zkstore "
        "repeats it unchanged. Apache's server alters it.",
        "No znode can have such a name, and a client expects the path that it sent.",
    ),
    "unknown opcodes": KnownDifference(
        "A request of an unknown type (opcode) fails with -6 (Unimplemented), and the connection stays open. Apache's "
        "server disconnects.",
        "A newer client then loses only one feature instead of its connection.",
    ),
    "watch modes": KnownDifference(
        "A connection can have watches of several modes on one path, such as persistent and recursive. In Apache's "
        "server, the last mode replaces the others.",
        "Apache ZooKeeper 3.9 keeps all modes too.",
        is_in_3_9=True,
    ),
    "closed opcodes": KnownDifference(
        "If a client sends the internal requests deleteContainer or createSession, or sends `check` outside a multi, "
        "the request fails with -6 (Unimplemented).",
        "Apache's server accepts these requests without checking permissions, and a `check` outside a multi can "
        "damage its log.",
    ),
    "multi flags": KnownDifference(
        "If a create in a multi has unknown flags, or a TTL flag without a TTL, the whole multi fails with -5 "
        "(MarshallingError). createContainer never makes a plain znode.",
        "Apache ZooKeeper 3.9 does the same. Earlier releases reported the error for that one create, and let "
        "createContainer make a plain znode.",
        is_in_3_9=True,
    ),
    "pipelined setACL": KnownDifference(
        "A write after a setACL is checked against the new ACL, even before the setACL is committed.",
        "Apache's server uses the old ACL until the commit, so the result depends on timing. Apache has fixed this, "
        "but not in release 3.9.",
    ),
    "wrong passwords": KnownDifference(
        "If somebody tries to resume a session with a wrong password, the session's real client stays connected. "
        "Apache's server disconnects the real client.",
        "Anybody could otherwise disconnect a client, because every ephemeral znode shows its owner's session id.",
    ),
    "others' watches": KnownDifference(
        "checkWatches finds only the connection's own watches.",
        "Apache's server also finds other clients' watches. Apache ZooKeeper 3.9 corrected that.",
        is_in_3_9=True,
    ),
    "one-shot watches": KnownDifference(
        "removeWatches of the watcher types 1 (children) and 2 (data) removes only one-shot watches. Apache's server "
        "removes persistent watches too.",
        "Apache ZooKeeper 3.9 does the same.",
        is_in_3_9=True,
    ),
    "failed bodies": KnownDifference(
        "The reply to a failed request ends after its error code. Apache's server may append partial results to a "
        "failed multiRead.",
        "Clients do not read those results.",
    ),
    "ephemeral containers": KnownDifference(
        "A container znode outlives its creator's session, even if createContainer has the ephemeral flag. Apache's "
        "server deletes the container if the session ends during the create.",
        "A container does not belong to a session.",
    ),
    "endless ttl": KnownDifference(
        "A createTTL request that has no TTL flag, and a TTL of -1, fails with the error -8 (BadArguments).",
        "Apache's server accepts the request, and logs a txn that it then cannot apply.",
    ),
    "the empty path counted": KnownDifference(
        "getAllChildrenNumber returns the same number for the empty path as for /. Apache's server returns one more "
        "for the empty path.",
        "The empty path means the root.",
    ),
    "paths without a slash": KnownDifference(
        "For a null path or a path without a slash, checkWatches reports that there is no watch; Apache's server "
        "answers -5 (MarshallingError). For a null path, addWatch answers -5; Apache's server accepts the request.",
        "In Apache ZooKeeper 3.9, checkWatches behaves as in zkstore. A null path cannot be watched.",
    ),
    "null in a multi": KnownDifference(
        "A multi with a null path fails, and uses up a zxid. Apache's server does not advance the zxid in its replies.",
        "Every other failed write uses up a zxid too, and a gap in zxids does no harm.",
    ),
    "order of ephemerals": KnownDifference(
        "When a session ends, its ephemeral znodes are deleted in a fixed order, and in several txns if there are "
        "very many; see the next section. Apache's server uses any order, and always one txn.",
        "The order is unspecified. One txn for a million znodes would hold up all clients for seconds.",
    ),
    "order of children": KnownDifference(
        "getChildren often lists children in the order of their creation, but the order can change after a restart. "
        "Apache's server orders them by the hashes of their names.",
        "The order is unspecified, so always sort the names. A lock recipe that forgets to sort can work on zkstore "
        "and fail on Apache.",
    ),
    "order of identities": KnownDifference(
        "An ACL entry with the scheme `auth` is replaced by the client's logins, in the order in which the client "
        "sent them. Apache's server uses any order.",
        "The order is unspecified, and has no effect.",
    ),
    "odd quotas": KnownDifference(
        "If `zookeeper_stats`, the znode that records a quota's usage, has null or malformed data, zkstore takes the "
        "usage to be zero. Apache's server exits.",
        "A client must not be able to stop the server.",
    ),
    "watches at the empty path": KnownDifference(
        "A watch on the empty path watches the root. In Apache's server, such a watch never fires.",
        "A read of the empty path returns the root, so its watch should be on the root too.",
    ),
    "odd reconfigs": KnownDifference(
        "A malformed reconfig request fails, and uses up a zxid.",
        "Every other failed write uses up a zxid too, and a gap in zxids does no harm.",
    ),
    "IPv6 in ACLs": KnownDifference(
        "An ACL may name IPv6 addresses.",
        "Apache ZooKeeper 3.9.4 allows them too.",
        is_in_3_9=True,
    ),
    "logins without a user": KnownDifference(
        "If a digest login lacks the user or the password, getACL shows its ACL entry as `(no user):x` to clients "
        "without the admin permission. Apache's server shows the login's name.",
        "For such a login, the name alone is enough to log in, so it is as secret as a password.",
    ),
    "super in ACLs": KnownDifference(
        "Super may set an ACL with the scheme `super`. Apache's server refuses that with -114 (InvalidACL).",
        "Nobody else can set such an ACL, so it proves that super wrote the znode. zkstore relies on this for the "
        "znodes that hold its own settings, such as rate limits.",
    ),
    "roles": KnownDifference(
        "An ACL entry may name a role (see `zkstore manual teams`), and whoAmI lists a client's roles. Apache's "
        "server refuses to set such an entry, and admits nobody by an entry that its data already has.",
        "With a role, a team can add and remove its members without rewriting ACLs.",
    ),
    "long ACLs": KnownDifference(
        "An ACL of more than 1,024 entries is refused with InvalidACL. Apache's server has no limit.",
        "Each znode stores its own copy of its ACL, which is rewritten whenever the znode changes.",
    ),
    "declined sasl": KnownDifference(
        "If a client sends another SASL packet after the server has declined SASL, the connection is closed. Apache's "
        "server declines again, and keeps the connection.",
        "Otherwise kazoo would send such packets for ever.",
    ),
    "long queues": KnownDifference(
        "After 2147483647, the numbers of sequential znodes continue at -2147483648. Apache's server answers -110 "
        "(NodeExists) from then on.",
        "ZooKeeper's documentation describes this overflow.",
    ),
    "early pings": KnownDifference(
        "A ping is answered at once, ahead of requests in progress.",
        "A client concludes from a late reply that the server is dead. A slow disk should not cause that.",
    ),
}

CONFIGURATION: Final = (
    KnownDifference(
        "Quotes around a value, a trailing comment and a trailing semicolon are removed, except from passwords. "
        "Apache's server keeps them in the value.",
        "They are almost never meant as part of the value.",
    ),
    KnownDifference(
        "A Windows path, or a path with an unexpanded variable, is refused. Apache's server makes a directory of that"
        " name.",
        "The data would end up where you do not expect it.",
    ),
    KnownDifference(
        "Files are read as UTF-8, or as UTF-16 with a byte-order mark. Apache's server reads Latin-1.",
        "Editors write UTF-8. Comments may be in any encoding.",
    ),
    KnownDifference(
        "Without a zoo.cfg, tickTime defaults to 2000 ms. If there is a zoo.cfg, it defaults to 3000 ms, as in "
        "Apache's server.",
        "ZooKeeper's sample file and container images use 2000.",
    ),
    KnownDifference(
        "If dataDir is not set, the server stores its data in ./data, and logs a warning. Apache's server does not "
        "start.",
        "You can try zkstore without a configuration file.",
    ),
    KnownDifference(
        "jute.maxbuffer, readonlymode.enabled and znode.container.* also work in a zoo.cfg. Apache's server takes "
        "them only as Java options.",
        "People often put these settings into zoo.cfg.",
    ),
    KnownDifference(
        "A server listens only on localhost, unless it is configured by a zoo.cfg, a server.N line, or a container "
        "image's environment variables. Apache's server listens on every interface.",
        "A new server has no logins or ACLs yet.",
    ),
    KnownDifference(
        "The HTTP port listens on 127.0.0.1, unless you set admin.serverAddress. Apache's HTTP port listens on every "
        "interface.",
        "The HTTP port reveals sessions and paths.",
    ),
    KnownDifference(
        "You can read and write znodes through the HTTP port, subject to their ACLs. You must log in if you connect "
        "from another machine, through a proxy, or from another account on the server's machine.",
        "The web UI and the HTTP API need access to znodes.",
    ),
    KnownDifference(
        "While there is no leader, the admin commands snapshot, restore and shed answer with the HTTP status 503.",
        "If the status were 200, a script would save the error message as if it were a backup.",
    ),
    KnownDifference(
        "If an ACL protects /, admin commands that show more than statistics need a login. Otherwise they need no "
        "login, but omit the paths below protected znodes. Apache's server requires a login only for snapshot and "
        "restore.",
        "These commands show sessions, addresses and znode names, which would help an attacker.",
    ),
    KnownDifference(
        "Only super, and callers who have access to every znode, may run the admin commands snapshot, restore and "
        "shed_connections. With the setting zkstore.closeRoot, a user may run them too if the ACL of / names that "
        "user and grants it all permissions. "
        "Apache's server accepts any password unless an ACL protects /.",
        "Nobody should be able to read or overwrite protected znodes with a made-up password.",
    ),
    KnownDifference(
        "The admin command restore changes the tree on all servers to match the snapshot. On Apache, it replaces the "
        "tree and the sessions of only the server that receives it.",
        "All servers of an ensemble must have the same tree.",
    ),
    KnownDifference(
        "The admin command restore answers with the HTTP status 400 if the snapshot is damaged, and 413 if it is too "
        "large.",
        "These are the caller's errors, and 500 would indicate a server error.",
    ),
    KnownDifference(
        "The HTTP port uses ssl.keyStore if it is set, and otherwise ssl.quorum.keyStore. Apache's HTTP port always "
        "uses ssl.quorum.keyStore.",
        "Clients use the HTTP port, so it presents the certificate that clients trust.",
    ),
    KnownDifference(
        "Both skipACL=true and skipACL=yes disable ACL checks. Apache's server recognises only yes.",
        "The intent is clear, and the server warns at each start that ACL checks are off.",
    ),
    KnownDifference(
        "In a zoo.cfg, setting names are not case-sensitive, and may have the prefix `zookeeper.`. The values yes, on "
        "and 1 mean true. Apache's server ignores most such lines, so a line that had no effect there may enable a "
        "superuser or a four-letter word in zkstore.",
        "The intent is clear. For safety, the server refuses to start if a line that Apache ignores would switch off "
        "ACLs, certificate checks or a required login.",
    ),
    KnownDifference(
        "zkstore applies Java options that Apache's server may never have received. These are the options in "
        "JAVA_OPTS, in Debian's file `environment`, in variables that a script does not export, and in environment "
        "variables that a script overwrites.",
        "ZooKeeper's start scripts differ in which variables and files they read.",
    ),
    KnownDifference(
        "If the script java.env sets a protection inside an `if` or other condition, zkstore applies it whether or "
        "not the condition is true. If that setting could let more clients in, as skipACL does, the server refuses to "
        "start instead.",
        "zkstore reads scripts, but never runs them, so it cannot evaluate conditions.",
    ),
    KnownDifference(
        "zkstore notices a protection in a script such as java.env only if the setting's name appears in the script, "
        "or in a file that the script reads. It misses a name that the script computes, or takes from a program's "
        "output.",
        "zkstore reads scripts, but never runs them. The server warns if it ignores options that come from a "
        "program's output.",
    ),
    KnownDifference(
        "A custom authProvider class and the setting fips-mode are ignored with a warning. Custom JAAS modules are "
        "not run, and the JDK's file java.security is not read.",
        "zkstore runs no Java. An ACL entry whose scheme zkstore does not know admits nobody.",
    ),
    KnownDifference(
        "If a section of the JAAS file (Java's login configuration) has both Kerberos keys and passwords, clients can "
        "log in with either. Apache's server accepts only Kerberos in that case.",
        "Clients can then move gradually from one kind of login to the other.",
    ),
    KnownDifference(
        "TLS 1.2 and 1.3 are both accepted by default. Some of Apache's releases accept only one of them.",
        "Both versions are secure. To allow only one, set ssl.enabledProtocols.",
    ),
    KnownDifference(
        "If the HTTPS metrics port has no trust store, it does not ask clients for a certificate, and the server logs "
        "a warning.",
        "Without a trust store, the server could not verify a certificate.",
    ),
    KnownDifference(
        "autopurge.snapRetainCount, the number of snapshots to keep, may be 1 or 2. Apache's server raises it to 3.",
        "zkstore verifies each snapshot before it relies on it.",
    ),
    KnownDifference(
        "A server with peerType=observer but no server.N lines refuses to start. Apache's server runs standalone.",
        "A standalone server would have its own data, separate from the ensemble's.",
    ),
    KnownDifference(
        "A server refuses to start if it has two different lines for the same server.N. Apache's server uses the last "
        "line.",
        "It is unclear which of the two lines the other servers use.",
    ),
    KnownDifference(
        "With ZOO_ENABLE_AUTH=yes, clients must log in. In Bitnami's ZooKeeper image, this variable only makes logins "
        "possible, and sets ACLs.",
        "The name suggests that a login is required.",
    ),
)
"""Settings that zkstore reads differently. For those without effect see `server.config.unsupported_settings`."""
