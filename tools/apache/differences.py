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
        "exists needs READ permission. Events go only to clients that may read the znode, even after setWatches.",
        "Apache ZooKeeper 3.8.4 and 3.9.2 closed this hole (CVE-2024-23944), and 3.9.6 did so for setWatches.",
        is_in_3_9=True,
    ),
    "withheld events": KnownDifference(
        "If a znode changes while a client may not read it, the client's one-shot watch stays set, and fires once a "
        "login gives the client READ permission. Apache's server drops the watch.",
        "A vanished watch would reveal that a protected znode changed. Also, a client may log in after it sets its "
        "watches.",
    ),
    "closed znodes counted": KnownDifference(
        "getAllChildrenNumber does not count what is below a znode that the client may not read; Apache's counts it.",
        "getChildren would not list those znodes, and their number reveals activity.",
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
        "If a reply repeats a path that is not UTF-8, or has characters above U+FFFF, the path is unchanged. Apache's "
        "server alters such a path.",
        "No znode can have such a name, and a client expects the path that it sent.",
    ),
    "unknown opcodes": KnownDifference(
        "An unknown opcode gets -6 (Unimplemented), and the connection stays open. Apache's server disconnects.",
        "The stream is still intact, so a newer client loses one feature instead of its connection.",
    ),
    "watch modes": KnownDifference(
        "A connection can have several watch modes on one path. In Apache's server the last one replaces the others.",
        "Apache ZooKeeper 3.9 keeps all modes too. In earlier releases, a getData with a watch made a persistent watch "
        "fire only once.",
        is_in_3_9=True,
    ),
    "closed opcodes": KnownDifference(
        "deleteContainer, createSession, and check outside a multi are treated as unknown opcodes.",
        "Apache's server accepts them without any permission, and check can damage its log.",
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
        "Apache's server uses the old ACL until then, so the result depends on timing. Apache has a fix, which is not "
        "in 3.9.",
    ),
    "wrong passwords": KnownDifference(
        "An attempt to resume a session with a wrong password is rejected, and the session's real client is not "
        "disturbed. Apache's server disconnects that client.",
        "Session ids are not secret: every ephemeral znode shows its owner's id.",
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
        "The reply to a failed request ends after its error code. Apache's multiRead may add partial results.",
        "Clients do not read those results.",
    ),
    "ephemeral containers": KnownDifference(
        "createContainer with the ephemeral flag makes a container that outlives the session. Apache's server deletes"
        " it if the session ends during the create.",
        "A container has no owner.",
    ),
    "endless ttl": KnownDifference(
        "createTTL without a TTL flag and with the TTL -1 gets -8 (BadArguments).",
        "Apache's server logs a txn that it cannot apply.",
    ),
    "the empty path counted": KnownDifference(
        "getAllChildrenNumber gives the same number for the empty path as for /. Apache's server agrees for /, but "
        "counts one more for the empty path.",
        "The empty path means the root.",
    ),
    "paths without a slash": KnownDifference(
        "For a null path or a path without a slash, checkWatches finds no watch; Apache's server answers -5 "
        "(MarshallingError). For a null path, addWatch answers -5; Apache's server accepts the request.",
        "checkWatches of Apache ZooKeeper 3.9 does the same, and a null path cannot be watched.",
    ),
    "null in a multi": KnownDifference(
        "A multi with a null path uses up a zxid, like every other failed write. On Apache's server, the zxid in "
        "replies does not advance.",
        "All failed writes follow one rule, and a gap in zxids does no harm.",
    ),
    "order of ephemerals": KnownDifference(
        "A session's ephemerals are deleted in a fixed order, and in several txns if there are very many; see the next"
        " section. Apache's server uses any order, and always one txn.",
        "The order is unspecified. One txn for a million znodes would hold up all clients for seconds.",
    ),
    "order of children": KnownDifference(
        "getChildren often lists names in the order of their creation, and in another order after a restart. Apache's"
        " server lists them in the order of their hashes.",
        "The order is unspecified, so sort the names. A lock that forgets to sort can work here and fail on Apache.",
    ),
    "order of identities": KnownDifference(
        "The ACL scheme auth expands to the connection's identities in the order of their logins. Apache's server "
        "uses any order.",
        "The order is unspecified and means nothing.",
    ),
    "odd quotas": KnownDifference(
        "If a quota's stats znode has null or malformed data, the usage counts as zero. Apache's server exits.",
        "A client must not be able to stop the server.",
    ),
    "watches at the empty path": KnownDifference(
        "A watch on the empty path watches the root. In Apache's server it never fires.",
        "Reads of the empty path return the root, so their watches belong there too.",
    ),
    "odd reconfigs": KnownDifference(
        "A malformed reconfig uses up a zxid, like every other failed write.",
        "All failed writes follow one rule, and a gap in zxids does no harm.",
    ),
    "IPv6 in ACLs": KnownDifference(
        "An ACL may name IPv6 addresses.",
        "Apache ZooKeeper 3.9.4 allows them too.",
        is_in_3_9=True,
    ),
    "logins without a user": KnownDifference(
        "If a digest login had no user or no password, getACL shows its entry as `(no user):x` to clients without the "
        "admin permission. Apache's server shows the name.",
        "That name is all that it takes to log in.",
    ),
    "super in ACLs": KnownDifference(
        "The superuser may set an ACL with the scheme `super`. Apache's server refuses that with -114.",
        "Nobody else can set such an ACL, so it proves that a limit, or a request to forget, is the superuser's.",
    ),
    "roles": KnownDifference(
        "An ACL may name a [role](access.md#roles), and whoAmI lists a client's roles. Apache's server refuses a new "
        "ACL with that scheme, and admits nobody by a stored one.",
        "A team can then admit and remove its members without the superuser, and without rewriting its znodes' ACLs.",
    ),
    "long ACLs": KnownDifference(
        "An ACL of more than 1,024 entries gets InvalidACL. Apache's server has no limit.",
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
        "Clients treat a late reply as a dead server, and a slow disk should not cause that.",
    ),
}

CONFIGURATION: Final = (
    KnownDifference(
        "Quotes around a value, a trailing comment and a trailing semicolon are removed. Apache's server keeps them "
        "in the value.",
        "They are almost never meant as part of the value. Passwords stay as written.",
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
        "Without a zoo.cfg, a tick is 2000 ms. A zoo.cfg without tickTime gives 3000 ms, as in Apache's server.",
        "ZooKeeper's sample file and container images use 2000.",
    ),
    KnownDifference(
        "Without dataDir the data goes into ./data, and a warning says so; Apache's server does not start.",
        "You can try zkstore without a configuration file.",
    ),
    KnownDifference(
        "jute.maxbuffer, readonlymode.enabled and znode.container.* also work in a zoo.cfg. Apache's server takes "
        "them only as Java options.",
        "People often write them there.",
    ),
    KnownDifference(
        "Without a zoo.cfg, an image's variables or a server.N line, a server listens on localhost. Apache's listens on"
        " every interface.",
        "A new server has no logins or ACLs yet.",
    ),
    KnownDifference(
        "The HTTP port listens on 127.0.0.1, unless you set admin.serverAddress. Apache's listens on every interface.",
        "The HTTP port reveals sessions and paths.",
    ),
    KnownDifference(
        "The HTTP port reads and writes znodes as far as their ACLs allow. Callers beyond loopback, behind a proxy "
        "or of another account must log in for that.",
        "The web UI and the storage API need znodes.",
    ),
    KnownDifference(
        "Without a leader, the admin commands snapshot, restore and shed answer with the status 503.",
        "With 200, a script would take the error for a backup.",
    ),
    KnownDifference(
        "Once an ACL protects /, admin commands that show more than statistics need a login. While / is open, they "
        "need no login, but omit paths below protected znodes. Apache's server requires a login only for snapshot and "
        "restore.",
        "Sessions, addresses and names help an attacker.",
    ),
    KnownDifference(
        "Unless the caller has access to every znode, the admin commands snapshot, restore and shed_connections need "
        "the superuser or, with zkstore.closeRoot, a user named in the ACL of /. "
        "Apache's server accepts any password while / is open.",
        "A made-up password must not read or overwrite protected znodes.",
    ),
    KnownDifference(
        "The admin command restore makes the tree match the snapshot on all servers. Apache's server "
        "replaces only its own tree, sessions included.",
        "All servers of an ensemble must have the same tree.",
    ),
    KnownDifference(
        "The admin command restore answers a damaged snapshot with 400, and one that is too large with 413.",
        "These are the caller's errors, and 500 would indicate a server error.",
    ),
    KnownDifference(
        "The HTTP port uses ssl.keyStore if it is set, and otherwise ssl.quorum.keyStore. Apache's always uses the"
        " latter.",
        "Clients use the HTTP port, so it presents the certificate that clients trust.",
    ),
    KnownDifference(
        "Both skipACL=true and skipACL=yes disable ACL checks. Apache's server recognises only yes.",
        "The intent is clear, and the server warns at each start that ACL checks are off.",
    ),
    KnownDifference(
        "A zoo.cfg may spell a name in another case or with the prefix zookeeper., and true as yes, on or 1. Apache's "
        "server mostly ignores such a line, so a super user or a four-letter word may be allowed only here.",
        "The intent is clear. But a name in such a spelling that would switch off ACLs, certificate checks or a "
        "required login stops the start.",
    ),
    KnownDifference(
        "Java options in the server's environment apply even if a script replaces their variable. So do JAVA_OPTS, "
        "Debian's file environment, and variables that a script does not export.",
        "Each of ZooKeeper's start scripts reads other variables and files.",
    ),
    KnownDifference(
        "A protection under a condition in java.env applies whether the condition holds or not. If it could admit "
        "somebody, the server does not start.",
        "Scripts are read, but never run.",
    ),
    KnownDifference(
        "A protection is not seen if a program prints it or a script computes it, unless its name stands in "
        "the script or in a file that the script reads.",
        "Scripts are read, but never run. The server warns if it ignores options that a program prints.",
    ),
    KnownDifference(
        "A custom authProvider class and fips-mode cause only a warning. Custom JAAS modules are not run, and the "
        "JDK's own file java.security is not read.",
        "zkstore runs no Java. An ACL entry of an unknown scheme admits nobody.",
    ),
    KnownDifference(
        "A JAAS section with both Kerberos keys and passwords admits both kinds of users. Apache's server then "
        "accepts only Kerberos.",
        "Clients can move from one kind of login to the other.",
    ),
    KnownDifference(
        "TLS 1.2 and 1.3 are both accepted by default. Some of Apache's releases accept only one of them.",
        "Both are sound, and ssl.enabledProtocols limits them.",
    ),
    KnownDifference(
        "Without a trust store, the HTTPS metrics port asks for no certificate, and the server warns of that.",
        "There is no authority to check it against.",
    ),
    KnownDifference(
        "autopurge.snapRetainCount may be 1 or 2; Apache's server raises it to 3.",
        "zkstore verifies each snapshot before it relies on it.",
    ),
    KnownDifference(
        "peerType=observer without server lines is refused. Apache's server runs standalone.",
        "The server would keep its own data, apart from the ensemble.",
    ),
    KnownDifference(
        "Two different lines for one server.N are refused; Apache's server takes the last one.",
        "It is unclear which line the other servers have.",
    ),
    KnownDifference(
        "ZOO_ENABLE_AUTH=yes requires a login. In Bitnami's image it only allows logins, and sets ACLs.",
        "The name suggests that a login is required.",
    ),
)
"""Settings that zkstore reads differently. For those without effect see `server.config.unsupported_settings`."""
