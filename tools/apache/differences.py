"""Where zkstore deliberately does not behave as Apache ZooKeeper 3.8.0 does, and why.

The manual lists the common ones. `tools/apache/differential/known_differences.py` says, by the same names, how the
differential test treats each. `CONFIGURATION` has the differences in how files and variables are read.
"""

from typing import Final, NamedTuple


class KnownDifference(NamedTuple):
    """What differs, and why. `is_in_3_9` if ZooKeeper 3.9 behaves as zkstore does.

    The manual omits a difference that `is_rare`: few users meet it, or a message or another table tells them.
    """

    what: str
    why: str
    is_in_3_9: bool = False
    is_rare: bool = False


DIFFERENCES: Final = {
    "event zxid": KnownDifference(
        "The header of a watch event contains the zxid of the txn that caused the event. Apache's server sends -1.",
        "Apache ZooKeeper 3.9 does the same. With the zxid, a client can tell whether an event came before or after a "
        "read.",
        is_in_3_9=True,
    ),
    "exists needs read": KnownDifference(
        "The request `exists` needs READ permission, and watch events go only to clients that may read the znode. READ "
        "permission is also checked when a client reconnects and registers its watches again (the request setWatches).",
        "Apache ZooKeeper 3.8.4 and 3.9.2 added these checks (CVE-2024-23944), and 3.9.6 added the check for "
        "setWatches.",
        is_in_3_9=True,
    ),
    "withheld events": KnownDifference(
        "Suppose that a client has a one-time watch on a znode, and lacks READ permission when the znode changes. "
        "zkstore holds the event back, and delivers it if the client gains that permission by a later login. Apache's "
        "server removes the watch.",
        "A client can ask whether its watch still exists. If the watch were gone, the client could tell that the "
        "unreadable znode had changed.",
        is_rare=True,
    ),
    "closed znodes counted": KnownDifference(
        "getAllChildrenNumber counts the znodes in a subtree. If the client may not read one of these znodes, zkstore "
        "leaves that znode's descendants out of the count. Apache's server counts them.",
        "The client may not list those descendants, and even their number would reveal what other clients are doing.",
    ),
    "kinds of watches": KnownDifference(
        "The requests checkWatches and removeWatches, which look for and remove a client's watches, accept the watch "
        "types 4 (persistent) and 5 (persistent recursive). Apache's server rejects these types with the error -5 "
        "(MarshallingError).",
        "Apache ZooKeeper 3.9 accepts them, and its clients send them.",
        is_in_3_9=True,
        is_rare=True,
    ),
    "stats in a multi": KnownDifference(
        "The requests create2, createContainer and createTTL return the new znode's path and Stat even when they are "
        "part of a multi. In a multi, Apache's server returns only the path.",
        "Apache ZooKeeper 3.8.2 and 3.9 do the same, and clients that ask for the Stat expect it.",
        is_in_3_9=True,
        is_rare=True,
    ),
    "odd paths": KnownDifference(
        "Some replies contain the path that the client sent in its request. zkstore returns that path unchanged, even "
        "if it is not valid UTF-8 or has characters above U+FFFF. Apache's server alters such a path.",
        "A client expects to get back the path that it sent. No znode is affected, because such paths are not valid "
        "for znodes.",
        is_rare=True,
    ),
    "unknown opcodes": KnownDifference(
        "A request of an unknown type (opcode) fails with -6 (Unimplemented), and the connection stays open. Apache's "
        "server disconnects.",
        "If a client is newer than the server, only its new kind of request fails, and it keeps its connection.",
        is_rare=True,
    ),
    "watch modes": KnownDifference(
        "A client can have several kinds of watch on the same path at once, such as a persistent watch and a recursive "
        "watch. In Apache's server, the kind that was set last replaces the others.",
        "Apache ZooKeeper 3.9 does the same.",
        is_in_3_9=True,
        is_rare=True,
    ),
    "closed opcodes": KnownDifference(
        "The requests deleteContainer and createSession are meant for the servers' own use, and the request `check` is "
        "meant only as part of a multi. If a client sends deleteContainer, createSession or a lone `check`, the "
        "request fails with -6 (Unimplemented).",
        "Apache's server accepts these requests without checking permissions. A lone `check` can even damage that "
        "server's transaction log.",
        is_rare=True,
    ),
    "multi flags": KnownDifference(
        "A multi fails as a whole with -5 (MarshallingError) if one of its creates has unknown flags, or asks for a "
        "znode with a time to live (TTL) but gives no time. Also, the request createContainer, which is meant for "
        "container znodes, never creates an ordinary znode.",
        "Apache ZooKeeper 3.9 does the same. Earlier releases reported the error as the result of the faulty create, "
        "and let createContainer create an ordinary znode.",
        is_in_3_9=True,
        is_rare=True,
    ),
    "pipelined setACL": KnownDifference(
        "If a write arrives just after a setACL, zkstore checks the write against the new ACL, even if the setACL is "
        "not yet committed.",
        "Apache's server uses the old ACL until the commit, so the result depends on timing. The Apache project has "
        "fixed this, but ZooKeeper 3.9 does not include the fix.",
        is_rare=True,
    ),
    "wrong passwords": KnownDifference(
        "To resume its session after a reconnection, a client sends the session's id and password. If somebody else "
        "sends that id with a wrong password, the session's real client stays connected. Apache's server disconnects "
        "the real client.",
        "Anybody could otherwise disconnect a client, because every ephemeral znode shows its owner's session id.",
        is_rare=True,
    ),
    "others' watches": KnownDifference(
        "The request checkWatches, which asks whether a path is watched, finds only the watches of the client that "
        "asks.",
        "Apache's server also finds other clients' watches. Apache ZooKeeper 3.9 corrected that.",
        is_in_3_9=True,
        is_rare=True,
    ),
    "one-shot watches": KnownDifference(
        "If the request removeWatches names the watch type 1 (children) or 2 (data), it removes only watches that fire "
        "once. Apache's server removes persistent watches too.",
        "Apache ZooKeeper 3.9 does the same.",
        is_in_3_9=True,
        is_rare=True,
    ),
    "failed bodies": KnownDifference(
        "The reply to a failed request ends after its error code. If a multiRead (several reads in one request) fails, "
        "Apache's server may append the results of some of the reads.",
        "Clients do not read those results.",
        is_rare=True,
    ),
    "ephemeral containers": KnownDifference(
        "A container is a znode that the server deletes once its last child is gone. zkstore never deletes a container "
        "because its creator's session ends, even if the createContainer request had the ephemeral flag. Apache's "
        "server does, if the session ends while that request is in progress.",
        "A container does not belong to a session.",
        is_rare=True,
    ),
    "endless ttl": KnownDifference(
        "createTTL creates a znode with a time to live (TTL). If the request gives a TTL of -1, and its flags do not "
        "ask for a TTL znode, it fails with the error -8 (BadArguments).",
        "Apache's server accepts the request, and logs a txn that it then cannot apply.",
        is_rare=True,
    ),
    "the empty path counted": KnownDifference(
        "If the path is an empty string, getAllChildrenNumber returns the same count of znodes as for `/`. Apache's "
        "server returns a count that is higher by one.",
        "The empty path means the root.",
        is_rare=True,
    ),
    "paths without a slash": KnownDifference(
        "If the path in a checkWatches request is null or contains no slash, zkstore answers that there is no such "
        "watch, whereas Apache's server answers -5 (MarshallingError). If the path in an addWatch request is null, "
        "zkstore answers -5, whereas Apache's server accepts the request.",
        "In Apache ZooKeeper 3.9, checkWatches behaves as in zkstore. A null path cannot be watched.",
        is_rare=True,
    ),
    "null in a multi": KnownDifference(
        "If a path in a multi is null, the multi fails, but the server's zxid still increases by one. In the replies "
        "of Apache's server, the zxid does not increase.",
        "All other failed writes increase the zxid too, which does no harm.",
        is_rare=True,
    ),
    "order of ephemerals": KnownDifference(
        "When a session ends, zkstore deletes its ephemeral znodes in a fixed order. If there are very many, it uses "
        "several txns; see the next section. Apache's server deletes them in no particular order, and always in one "
        "txn.",
        "ZooKeeper promises no order. One txn that deleted a million znodes would block all clients for seconds.",
        is_rare=True,
    ),
    "order of children": KnownDifference(
        "getChildren often lists children in the order of their creation, but the order can change after a restart. "
        "Apache's server orders them by the hashes of their names.",
        "ZooKeeper promises no order, so always sort the names. Code for a lock that forgets to sort them may work on "
        "zkstore, and then fail on Apache's server.",
    ),
    "order of identities": KnownDifference(
        "When a client sets an ACL, an entry with the scheme `auth` stands for all of that client's logins, and is "
        "stored as one entry per login. zkstore stores these entries in the order in which the client logged in. "
        "Apache's server stores them in no particular order.",
        "ZooKeeper promises no order, and the order does not affect who has access.",
        is_rare=True,
    ),
    "odd quotas": KnownDifference(
        "For each quota, a znode named `zookeeper_stats` records how much of the quota is in use. If a client writes "
        "null or malformed data to that znode, zkstore assumes that nothing is in use. Apache's server exits.",
        "A client must not be able to stop the server.",
        is_rare=True,
    ),
    "watches at the empty path": KnownDifference(
        "If the path of a watch is an empty string, zkstore watches the root, `/`. In Apache's server, such a watch "
        "never fires.",
        "A read with an empty path returns the root, so a watch that this read sets should be on the root too.",
        is_rare=True,
    ),
    "odd reconfigs": KnownDifference(
        "If a reconfig request (a change of the ensemble's members) is malformed, it fails, but the server's zxid "
        "still increases by one.",
        "All other failed writes increase the zxid too, which does no harm.",
        is_rare=True,
    ),
    "IPv6 in ACLs": KnownDifference(
        "An ACL may name IPv6 addresses.",
        "Apache ZooKeeper 3.9.4 allows them too.",
        is_in_3_9=True,
        is_rare=True,
    ),
    "logins without a user": KnownDifference(
        "A digest login has the form `user:password`, but a client may send only one word, such as `secret`. If an ACL "
        "lists such a login, getACL shows the literal text `(no user):x` to clients that lack the znode's admin "
        "permission. Apache's server shows `secret:x`.",
        "That one word is enough to log in, so it must be kept as secret as a password.",
        is_rare=True,
    ),
    "super in ACLs": KnownDifference(
        "The administrator, super, may set an ACL entry that has the scheme `super` instead of a scheme such as "
        "`digest`. Apache's server refuses that with -114 (InvalidACL).",
        "Nobody else can set such an entry, so the entry proves that super wrote the znode. zkstore needs this proof "
        "for the znodes in which it stores its own settings, such as rate limits.",
        is_rare=True,
    ),
    "roles": KnownDifference(
        "An ACL entry may name a role (see `zkstore manual teams`), and the request whoAmI lists a client's roles. "
        "Apache's server refuses to set such an entry. If you export data with such entries to Apache's server, they "
        "give nobody access.",
        "With a role, a team can add and remove its members without rewriting ACLs.",
    ),
    "long ACLs": KnownDifference(
        "An ACL of more than 1,024 entries is refused with InvalidACL. Apache's server has no limit.",
        "Long ACLs are costly: each znode stores its own copy of its ACL, and that copy is rewritten whenever the "
        "znode changes.",
        is_rare=True,
    ),
    "declined sasl": KnownDifference(
        "A server that has no SASL users declines a client's SASL login. If the client then continues that login, "
        "zkstore closes the connection. Apache's server declines again, and keeps the connection open.",
        "Otherwise kazoo would keep trying for ever.",
        is_rare=True,
    ),
    "long queues": KnownDifference(
        "After 2147483647, the numbers of sequential znodes continue at -2147483648. On Apache's server, further "
        "sequential creates below that parent fail with -110 (NodeExists).",
        "ZooKeeper's own documentation says that the number overflows in this way.",
    ),
    "early pings": KnownDifference(
        "zkstore answers a client's ping (its heartbeat) at once, even if earlier requests of that client are still in "
        "progress.",
        "If the reply to a ping is late, the client assumes that the server is dead. That should not happen merely "
        "because a write is waiting for a slow disk.",
        is_rare=True,
    ),
}

CONFIGURATION: Final = (
    KnownDifference(
        "When zkstore reads a setting, it removes any quotes around the value, and any comment or semicolon after the "
        "value. Passwords are left as they are. Apache's server treats all of these characters as part of the value.",
        "These characters are almost never meant as part of the value.",
    ),
    KnownDifference(
        "zkstore refuses a setting such as dataDir if its value is a Windows path, or contains an unexpanded variable "
        "such as `$HOME`. Apache's server creates a directory with that literal name.",
        "The data would end up where you do not expect it.",
        is_rare=True,
    ),
    KnownDifference(
        "Configuration files are read as UTF-8, or as UTF-16 if they begin with its byte-order mark. Apache's server "
        "reads them as Latin-1.",
        "Today's editors write UTF-8. The comments in a file may still be in any encoding.",
        is_rare=True,
    ),
    KnownDifference(
        "Without a zoo.cfg, tickTime defaults to 2000 ms. With a zoo.cfg, tickTime defaults to 3000 ms, as in Apache's "
        "server.",
        "ZooKeeper's sample file and container images use 2000.",
        is_rare=True,
    ),
    KnownDifference(
        "If dataDir is not set, the server stores its data in ./data, and logs a warning. Apache's server does not "
        "start.",
        "You can try zkstore without a configuration file.",
        is_rare=True,
    ),
    KnownDifference(
        "You can put the settings jute.maxbuffer, readonlymode.enabled and znode.container.* into a zoo.cfg. Apache's "
        "server reads them only from Java's `-D` options.",
        "People often put these settings into zoo.cfg.",
        is_rare=True,
    ),
    KnownDifference(
        "A server that you start without configuration listens only on localhost. If you give it a zoo.cfg, a server.N "
        "line, or the environment variables of a ZooKeeper container image, it listens on every interface. Apache's "
        "server does so by default in every case.",
        "A new server has no logins or ACLs yet, so anybody who can reach it has full access.",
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
        "While there is no leader, the admin commands `snapshot` (download the tree), `restore` (upload a tree) and "
        "`shed` (close connections) fail with the HTTP status 503.",
        "If the status were 200, a script would save the error message as if it were a backup.",
        is_rare=True,
    ),
    KnownDifference(
        "If the ACL of the root znode restricts access, you must log in to run any admin command that shows more than "
        "statistics. If the root is open to everybody, these commands need no login, but they hide the paths below "
        "znodes that you may not read. Apache's server requires a login only for the commands `snapshot` and "
        "`restore`.",
        "These commands show sessions, addresses and znode names, which would help an attacker.",
    ),
    KnownDifference(
        "To run the admin command `snapshot`, `restore` or `shed`, you must be super, or have access to every znode. "
        "If the server sets zkstore.closeRoot, as a secured service does, it is enough that the root znode's ACL names "
        "you and gives you all permissions. Apache's server runs these commands for any made-up password, as long as "
        "the root is open to everybody.",
        "Nobody should be able to read or overwrite protected znodes with a made-up password.",
    ),
    KnownDifference(
        "The admin command `restore` changes the tree on all servers to match the snapshot that you upload. In Apache "
        "ZooKeeper, the command affects only the server to which you send it, and replaces that server's tree and "
        "sessions.",
        "All servers of an ensemble must have the same tree.",
    ),
    KnownDifference(
        "The admin command `restore` answers with the HTTP status 400 if the uploaded snapshot is damaged, and with "
        "413 if the snapshot is too large.",
        "In both cases the request is at fault. The status 500 would blame the server.",
        is_rare=True,
    ),
    KnownDifference(
        "For HTTPS, the server presents the same certificate as to its clients (ssl.keyStore). If there is none, it "
        "presents the certificate that it uses with other servers (ssl.quorum.keyStore). Apache's server always uses "
        "ssl.quorum.keyStore for HTTPS.",
        "The callers of the HTTP port are clients, so they need a certificate that clients trust.",
    ),
    KnownDifference(
        "Both skipACL=true and skipACL=yes disable ACL checks. Apache's server recognises only yes.",
        "Both values clearly mean the same. The server warns at each start that ACL checks are off.",
    ),
    KnownDifference(
        "zkstore accepts more spellings in a zoo.cfg: a setting's name may be in upper or lower case and may begin "
        "with `zookeeper.`, and `yes`, `on` and `1` all mean true. Apache's server ignores most lines that are spelt "
        "in these ways. A line that ZooKeeper has always ignored may therefore take effect in zkstore, and for example "
        "enable a superuser.",
        "It is clear what such a line is meant to do. For safety, zkstore refuses to start if such a line would switch "
        "off ACLs, certificate checks or a required login.",
    ),
    KnownDifference(
        "zkstore reads Java's `-D` options from more places than your ZooKeeper may have done. It applies the options "
        "in JAVA_OPTS, and in the file `environment` of Debian's ZooKeeper package. It also applies options that a "
        "script such as java.env assigns without `export`. If such a script overwrites an environment variable, the "
        "options in the variable's old value still apply, unless the script gives them new values.",
        "ZooKeeper has several start scripts, which read different variables and files.",
    ),
    KnownDifference(
        "If the shell script java.env sets a security setting only under a condition, such as an `if`, zkstore applies "
        "the setting regardless of the condition. However, if the setting could weaken security, as skipACL does, the "
        "server refuses to start.",
        "zkstore reads scripts, but never runs them, so it cannot evaluate conditions.",
    ),
    KnownDifference(
        "zkstore finds a security setting in a script such as java.env only if the setting's name is spelt out in the "
        "script, or in a file that the script reads. If the script computes the name, or takes it from a program's "
        "output, the setting is not applied.",
        "zkstore reads scripts, but never runs them. The server warns if it ignores options that come from a "
        "program's output.",
    ),
    KnownDifference(
        "zkstore ignores Java's security extensions. It logs a warning if you set fips-mode, or name a login class of "
        "your own in authProvider. It does not run your own JAAS login modules, and does not read the JDK's file "
        "java.security.",
        "zkstore runs no Java. If an ACL entry uses the scheme of your own login class, that entry gives nobody "
        "access.",
    ),
    KnownDifference(
        "If a section of the JAAS file (Java's login configuration) has both Kerberos keys and passwords, clients can "
        "log in with either. Apache's server accepts only Kerberos in that case.",
        "Clients can then move gradually from one kind of login to the other.",
    ),
    KnownDifference(
        "TLS 1.2 and 1.3 are both accepted by default. Some of Apache's releases accept only one of them.",
        "Both versions are secure. To allow only one, set ssl.enabledProtocols.",
        is_rare=True,
    ),
    KnownDifference(
        "If the port for Prometheus metrics uses HTTPS but has no trust store (a file of trusted certificates), the "
        "server does not ask that port's callers for a certificate. It logs a warning about this.",
        "Without a trust store, the server could not verify a certificate.",
        is_rare=True,
    ),
    KnownDifference(
        "autopurge.snapRetainCount, the number of snapshots to keep, may be 1 or 2. Apache's server keeps at least 3.",
        "zkstore needs fewer spare snapshots, because it verifies each snapshot before relying on it.",
        is_rare=True,
    ),
    KnownDifference(
        "A server refuses to start if it is configured as an observer (peerType=observer), but has no server.N lines "
        "that list its ensemble. Apache's server then runs standalone.",
        "A standalone server would have its own data, separate from the ensemble's.",
        is_rare=True,
    ),
    KnownDifference(
        "A server refuses to start if its configuration has two different server.N lines with the same number N. "
        "Apache's server uses the last line.",
        "It is unclear which of the two lines the other servers use.",
        is_rare=True,
    ),
    KnownDifference(
        "If the environment variable ZOO_ENABLE_AUTH is `yes`, zkstore requires all clients to log in. The variable "
        "comes from Bitnami's container image of ZooKeeper, where it enables logins and sets ACLs, but does not "
        "require a login.",
        "The name suggests that a login is required.",
    ),
)
"""Settings that zkstore reads differently. For those without effect see `server.config.unsupported_settings`."""
