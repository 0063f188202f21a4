"""The table of hints: what users of other tools type, and how zkstore does that task. `guesses` looks things up here.

A key lists its phrases with commas. A phrase is a word, alone or before a verb of `VERBS`, a word or an option.
`/PATH` in a phrase stands for a znode's path in the place of a local one.
In a hint, each indented line is a whole command, and there are at most three. It must be safe to run word for word, so
a line that deletes many znodes or changes an ACL is a preview.

A command that connects is written without --server, which `guesses` adds. HOST:PORT is a server as an argument.
"""

from typing import Final

VERBS: Final = {
    "list": "list ls show get describe status info view inspect",
    "add": "add create new make save take grant join promote enable",
    "remove": "remove rm del delete drop destroy revoke kill release leave",
    "set": "set put update edit change modify replace alter",
}
"""The verbs that stand before or after a thing, as in `user add` and `list users`."""

OPTIONS: Final = {
    "R": "R r rf recurse recursive prefix all A from-key",
    "f": "f file filename from-file from-env-file",
    "ttl": "ttl ex expire",
    "lease": "lease px ephemeral",
    "rev": "rev revision to-revision",
    "cas": "cas modify-index swap-with-value if-version",
    "keys": "keys keys-only",
}
"""The other names of the options in the tables. An option's dashes do not count."""

_NO_RENAME: Final = """\
A znode cannot be renamed; copy it, and delete the old one. To copy one value:
  zkstore get /FROM --raw | zkstore put /TO --file -
To preview the copy of a subtree, which is made without --dry-run:
  zkstore restore HOST:PORT --subtree /FROM --as /TO --to HOST:PORT --dry-run"""

_STOP: Final = """\
Stop a server with Ctrl-C, `systemctl stop zkstore`, or `kill` and its process id, which is in the file `lock` of its
data directory while it runs. In an ensemble, first ask whether the others can do without it:
  zkstore status --ok-to-stop ID --wait 5m"""

_UNLOCK: Final = """\
A lock is released when its holder's session ends. To see who holds it, and by which session:
  zkstore locks /
Stop that program. Only if it cannot go on working, end its session:
  zkstore end SESSION"""

_GRANT: Final = """\
To see who may do what with a znode:
  zkstore access /
To preview letting a login read wherever a role may, which --apply then does:
  zkstore access /PATH --grant x509:CN=NAME:r --like role:TEAM
To preview adding a login to a role:
  zkstore access role:TEAM --grant x509:CN=NAME"""

_REVOKE: Final = """\
To preview taking a login's rights on a subtree away, which --apply then does:
  zkstore access /PATH --revoke x509:CN=NAME
To preview removing a password from a role:
  zkstore access role:TEAM --revoke digest:NAME
To revoke a client's certificate, in the folder of `zkstore init`:
  zkstore init --revoke NAME"""

_PASSWORD: Final = """\
To preview a new password for a member of a role, which --apply then makes:
  zkstore access role:TEAM --new-password NAME
To make a new password for super, in the folder of `zkstore init`:
  zkstore init --rotate password
To hash a password for an ACL or for superDigest:
  zkstore digest NAME"""

_UNDO: Final = """\
To preview how to revert the last change at or below a znode:
  zkstore undo /PATH
To preview how to revert all changes there since a time:
  zkstore undo /PATH --since '1h ago'
For going back to the previous release of zkstore, see:
  zkstore manual upgrade"""

_PUSH: Final = """\
To preview loading a folder of files into znodes, which --apply then does in one txn:
  zkstore push DIR /PATH
To store one file:
  zkstore put /PATH --file FILE"""

_VERIFY: Final = """\
To check a backup, or a stopped server's data directory:
  zkstore verify SOURCE
To check a file of settings:
  zkstore serve CONFIG --check
To check running servers:
  zkstore status"""

_PURGE: Final = """\
Delete nothing in a data directory: the server purges its own snapshots and log. Backups are plain files, which `rm`
deletes. To purge history to its budget now, which cannot be undone, and give the disk space back:
  zkstore scrub --compact
To add a dated backup to a folder, and delete all but the newest COUNT there:
  zkstore backup --keep COUNT FOLDER"""

_LOG: Final = """\
A server logs to stderr: start it with `2>> FILE`, or use `journalctl -u zkstore`. To see a znode's changes:
  zkstore history /PATH
To see the last txns:
  zkstore inspect HOST:PORT log --tail 20"""

THINGS: Final = {
    "user, account, login, auth, credential, principal": """\
zkstore keeps no list of users; a login is a certificate or a password. To see who may do what with a znode:
  zkstore access /
To see who you are:
  zkstore shell whoami
To log in, add a user, or require a login, see:
  zkstore manual security""",
    "user add, account add, access add-user, access adduser, access create-user, access useradd": """\
A login is a certificate or a password. To give a program its own certificate, in the folder of `zkstore init`:
  zkstore init --client NAME
To preview a password for a person or an HTTP program in a role, which --apply then makes:
  zkstore access role:TEAM --new-password NAME
For SASL users, and for a server without roles, see:
  zkstore manual security""",
    "user remove, account remove, acl remove, role remove, permission remove, role revoke-permission, user revoke-role,"
    " cert remove, certificate remove, access remove, access remove-user, access delete-user": _REVOKE,
    "password, user passwd, user password, user set, password set": _PASSWORD,
    "acl, permission, policy, right, user grant-role, user grant, role grant-permission, role grant, auth can-i,"
    " access list, access add": _GRANT,
    "role, team, group, rolebinding": """\
To see a role's members:
  zkstore access role:TEAM
To preview adding a login to it; --apply does it, and creates the role if need be:
  zkstore access role:TEAM --grant x509:CN=NAME
To preview giving the role what everybody may use in a subtree:
  zkstore access /PATH --grant role:TEAM:cdrwa --like world:anyone""",
    "cert, certificate, tls, ssl, ca": """\
To write the files of a new ensemble, with certificates:
  zkstore init HOST
To issue a client's certificate there:
  zkstore init --client NAME
To renew all certificates:
  zkstore init --renew""",
    "token": """\
To print the token for your server's HTTP port:
  zkstore link --token
For the logins of clients, see:
  zkstore manual security""",
    "secret": """\
A secret is a znode with a closed ACL. To store one that only your login may use:
  zkstore put /PATH --file FILE --acl auth::cdrwa
To see who may read a znode:
  zkstore access /PATH""",
    "member, server, peer, node, pod, cluster, ensemble, endpoint, operator, raft, quorum, alarm, replica": """\
To show the servers, which one leads, and what is wrong:
  zkstore status
To show the server lines that the ensemble has committed:
  zkstore shell config""",
    "member add, server add, peer add, cluster add, ensemble add, cluster meet": """\
To add a server, in the folder of `zkstore init`:
  zkstore init --add HOST
For an ensemble that was set up by hand, see:
  zkstore manual ensemble""",
    "member remove, server remove, peer remove, cluster remove, cluster forget, ensemble remove": """\
To remove a server, in the folder of `zkstore init`:
  zkstore init --remove HOST
For an ensemble that was set up by hand, see:
  zkstore manual ensemble""",
    "member set, server set, node replace": """\
To replace a host, dead or alive, in the folder of `zkstore init`:
  zkstore init --replace OLD NEW
For an ensemble that was set up by hand, see:
  zkstore manual ensemble""",
    "leader, master, primary": """\
To see which server leads:
  zkstore status
To make another server the leader:
  zkstore lead ID
To see which of your programs leads an election:
  zkstore locks""",
    "service, instance, catalog": """\
To show the instances that programs have registered:
  zkstore shell services
To write the systemd units for running zkstore as a service:
  zkstore init HOST
To register an instance from a program, see:
  zkstore manual recipes""",
    "session, client, connection, watcher": """\
To list the clients, with their sessions and watches:
  zkstore top --clients --once
To list the sessions, with the ephemeral znodes that they own:
  zkstore inspect HOST:PORT sessions
To open a session of your own:
  zkstore shell""",
    "session remove, client remove, connection remove, lease remove, session expire, session close": """\
To find a client's session:
  zkstore top --clients --once
To end it, which deletes its ephemerals and releases its locks:
  zkstore end SESSION""",
    "lease, ephemeral": """\
zkstore has no leases; an ephemeral znode lasts as long as its session. To list the sessions and what they own:
  zkstore inspect HOST:PORT sessions
To create a znode that is deleted a minute after its last change, if the servers allow TTLs:
  zkstore shell create -t 60s /PATH VALUE""",
    "locks, lock list, lock who, lock holder, locks list, holder, holds, held, owner, waiter": """\
To see who holds each lock, and who waits:
  zkstore locks /""",
    "lock remove, lock unlock, lock break, locks remove, lock -u, lock -unlock, lock -release": _UNLOCK,
    "snapshot, snap, checkpoint, backups, backup list, backup add, backup status": """\
To take a snapshot of your server, as a plain file that `ls` lists and `rm` deletes:
  zkstore backup FILE
To show what it holds:
  zkstore inspect FILE
To list the snapshots that a server writes and deletes by itself:
  zkstore inspect DIR snapshots""",
    "snapshot add, snap add": """\
To take a snapshot of your server:
  zkstore backup FILE""",
    "snapshot status, snapshot inspect, snapshot info, snapshot show, backup inspect, backup info, backup show": """\
To show what a snapshot holds:
  zkstore inspect FILE
To check it:
  zkstore verify FILE""",
    "snapshot restore, snapshot load, backup restore": """\
To make a new data directory of a snapshot:
  zkstore restore FILE NEWDIR
To preview putting one subtree back into a running server:
  zkstore restore FILE --subtree /PATH --to HOST:PORT --dry-run""",
    "snapshot verify, snapshot check, backup verify, backup check": _VERIFY,
    "snapshot remove, snapshot prune, backup remove, backup prune": _PURGE,
    "config, conf, setting, reload, daemon-reload, log-level, sysctl": """\
To change a server's setting, restart the server with another flag or zoo.cfg; only certificates and users are reloaded
while it runs. `curl localhost:8080/commands/conf` shows the main settings. To list all that there are:
  zkstore serve --help-all
To show the configuration that your programs share:
  zkstore tree / --data
To show the ensemble's members:
  zkstore shell config""",
    "config set, config add, setting set, conf set": """\
To set a value that your programs share:
  zkstore put /PATH VALUE
To change a server's own setting, restart the server with another flag or zoo.cfg. To list those settings:
  zkstore serve --help-all""",
    "configmap, cm": _PUSH,
    "rollout, deployment, rollout history": """\
To see which version of a pushed folder each host runs:
  zkstore hosts /PATH
To see a znode's changes:
  zkstore history /PATH
To preview how to revert the last one:
  zkstore undo /PATH""",
    "context, profile, remote, config use-context, config set-context, config get-contexts": """\
ZKSTORE_SERVER or --server names the servers. ZKSTORE_PROFILE or --profile names a folder that has the login too. See:
  zkstore manual command-line""",
    "namespace, database, db, chroot, tenant": """\
zkstore has one tree; a subtree serves as a namespace, and --server HOST:PORT/PATH confines a client to it.
To list the subtrees:
  zkstore ls /""",
    "quota": """\
To show a subtree's quota and usage:
  zkstore shell listquota /PATH
To set quotas, or limit a client's rate, see:
  zkstore manual limits""",
    "event, change, audit, log, log tail, journal, journalctl, reflog, wal, txns": _LOG,
    "metric, prometheus": """\
A server has its metrics on its HTTP port: `curl localhost:8080/metrics`. To see which clients and paths cause load:
  zkstore top
For the meaning of each metric, see:
  zkstore manual metrics""",
}
"""What users name before or after a verb. A plural counts too."""

ACTIONS: Final = {
    # --- reading ---
    "get, cat, read, show, print, view, mget, hget, select": """\
To print a znode's data:
  zkstore get /PATH
To print all values at and below it:
  zkstore tree / --data""",
    "get -R, cat -R, tree -R, tree -values, ls -values, ls -data, hgetall, getall, range": """\
To print all values at and below a znode:
  zkstore tree / --data""",
    "get -keys, ls -R, list -R": """\
To list all znodes below one:
  zkstore ls -R /""",
    "get -output, get -print-value-only, get -value": """\
To print a znode's data and Stat as JSON:
  zkstore get /PATH --json
To print only its bytes:
  zkstore get /PATH --raw""",
    "ls -output": """\
To list a znode's children as JSON:
  zkstore ls / --json""",
    "get -rev, show -rev, checkout": """\
To see a znode's earlier values, each with its zxid:
  zkstore history /PATH
To print its data as of a zxid or a time:
  zkstore inspect HOST:PORT get /PATH --at '1h ago'""",
    "ls, list, dir, children, ls2, ll, ls -l, ls -la, ls -a": """\
To list a znode's children:
  zkstore ls /
To draw all below it, with the values:
  zkstore tree / --data""",
    "describe, exists, type, metadata, strlen, get -detailed": """\
To show a znode's versions, times and size; this fails if there is no such znode:
  zkstore shell stat /PATH
To see who may do what with it:
  zkstore access /PATH
To see who has changed it:
  zkstore history /PATH""",
    "find, keys, scan, locate, glob": """\
To find znodes by their paths:
  zkstore inspect HOST:PORT find '*'""",
    "find -name": """\
To find znodes by their names:
  zkstore inspect HOST:PORT find PATTERN /""",
    "grep, search, query": """\
To find znodes by their data; --history searches earlier values too:
  zkstore inspect HOST:PORT grep PATTERN
To find them by their paths:
  zkstore inspect HOST:PORT find PATTERN""",
    "du, df, size, usage, memory, bigkeys, dbsize, count, wc, get -count-only": """\
To show the size of each subtree:
  zkstore inspect HOST:PORT du /
To show the largest znodes:
  zkstore inspect HOST:PORT top --by data
To count the znodes below one:
  zkstore shell getAllChildrenNumber /""",
    "watch, subscribe, psubscribe, sub, listen, notify, tail, stream, get -watch, get -follow": """\
To print each new value of a znode:
  zkstore watch /PATH --data
To print each change in a subtree:
  zkstore watch -R / --data
To keep a subtree in files, and run a command after each change:
  zkstore follow /PATH DIR -- COMMAND""",
    "watch -R": """\
To print each change in a subtree:
  zkstore watch -R / --data""",
    "watch --, watch -exec, watch -type, watch -key, template, render, sidecar, mirror, make-mirror, mount": """\
zkstore renders no templates. To keep a subtree in files, and run a command after each change:
  zkstore follow /PATH DIR -- COMMAND""",
    "pull, clone, fetch, download, downconfig": """\
To copy a subtree into a folder of files:
  zkstore follow /PATH DIR --once""",
    "env, dotenv, envconsul, printenv, getenv, setenv": """\
zkstore sets no environment variables. To keep a znode in a file such as DIR/.env, and run a command after each change:
  zkstore follow /PATH DIR --file -- COMMAND
To print the values below a znode:
  zkstore tree / --data
For ZKSTORE_SERVER and the other variables that commands read, see:
  zkstore manual command-line""",
    # --- writing ---
    "put, set, write, store, update, publish, hset, mset, mk, new": """\
To set a znode, or create it with its parents:
  zkstore put /PATH VALUE""",
    "put -f, set -f, create -f, write -f, put -stdin": """\
To store a file in a znode; `--file -` reads standard input:
  zkstore put /PATH --file FILE""",
    "put -ttl, set -ttl": """\
A znode gets its TTL when it is created, if the servers allow TTLs. It is deleted that long after its last change:
  zkstore shell create -t 60s /PATH VALUE""",
    "put -lease, set -lease, setex, ttl, expire, expireat": """\
A znode gets its TTL when it is created, if the servers allow TTLs. This one is deleted a minute after its last change:
  zkstore shell create -t 60s /PATH VALUE
To end a client's session, and delete its ephemerals:
  zkstore end SESSION""",
    "put -cas, set -cas, cas, compare-and-swap, incr, incrby, decr, increment, counter": """\
To read a znode's data and version:
  zkstore get -s /PATH
To write only if it still has that version:
  zkstore put /PATH VALUE --version VERSION
For counters in programs, see:
  zkstore manual recipes""",
    "add, insert, setnx, set -nx, put -nx, put -if-not-exists": """\
To create a znode only if it does not exist:
  zkstore shell create /PATH VALUE""",
    "mkdir, touch, makepath": """\
Any znode can have children, and `put` creates missing parents. To create an empty znode:
  zkstore shell create /PATH""",
    "edit, patch, vi, vim, append": """\
To edit a value in the web UI, open the link that this prints:
  zkstore link
Or save it, edit the file, and store that:
  zkstore get /PATH --raw > FILE
  zkstore put /PATH --file FILE""",
    "replace": """\
To replace a server's host, dead or alive, in the folder of `zkstore init`:
  zkstore init --replace OLD NEW
To replace a znode's data:
  zkstore put /PATH VALUE""",
    "del, delete, remove, unset, unlink, rmdir, drop, rm -f": """\
To delete a znode that has no children:
  zkstore rm /PATH
To preview deleting the whole subtree, which --apply then does:
  zkstore rm -r /PATH""",
    "del -R, delete -R, remove -R, rmr, deltree, flush, flushall, flushdb, clear, truncate": """\
To preview deleting a whole subtree, which --apply then does:
  zkstore rm -r /PATH""",
    "cp, copy, mv, move, rename": _NO_RENAME,
    "push, apply, upload, upconfig, commit, deploy": f"""\
{_PUSH}
To write the files that deploy zkstore's own servers:
  zkstore init HOST""",
    "multi, txn, transaction, begin, batch": """\
To preview writing a folder of files in one txn, which --apply then does:
  zkstore push DIR /PATH
A program can make any txn; see:
  zkstore manual multi""",
    "tag, label, branch, stash, merge": """\
zkstore has no tags or branches. To preview a push that has a name, which `zkstore hosts` then shows:
  zkstore push DIR /PATH --label NAME
To keep today's tree:
  zkstore backup FILE""",
    "queue, enqueue, dequeue, lpush, rpush, lpop, rpop, barrier, register, deregister": """\
No command does this, but programs have queues, barriers and a registry of services; see:
  zkstore manual recipes""",
    # --- history ---
    "history, blame, annotate, versions, revisions, whatchanged": """\
To see a znode's values, and who wrote them:
  zkstore history /PATH""",
    "undo, rollback, revert, downgrade, reset -hard, reset -soft": _UNDO,
    "undelete, deleted, trash, recover": """\
To list the subtrees that were deleted, with the commands that restore them:
  zkstore inspect HOST:PORT deleted /
For lost servers and damaged data, see:
  zkstore manual recovery""",
    "erase, redact, shred": """\
To learn how to erase a znode's old data from history, which cannot be undone:
  zkstore forget --help""",
    "diff, compare, cmp, hashkv": """\
To compare a backup with the server:
  zkstore diff FILE HOST:PORT --data
To compare a folder of files with its znodes:
  zkstore push DIR /PATH
To see whether the servers' trees agree:
  zkstore status""",
    # --- locks ---
    "lock, flock, mutex, acquire, trylock, with-lock, exec, lock acquire, lock run, lock add": """\
To run a command while holding a lock; with --try-once, it does not wait:
  zkstore lock /PATH -- COMMAND
To see who holds it:
  zkstore locks /""",
    "lock -ttl": """\
A lock has no TTL: it lasts until the command ends, or until its session has been silent for --timeout:
  zkstore lock --timeout 10s /PATH -- COMMAND""",
    "semaphore, sem, lock -max, lock -limit, lock -count": """\
To run a command while at most COUNT holders have a lock:
  zkstore lock --holders COUNT /PATH -- COMMAND""",
    "elect, election, campaign, singleton": """\
To run a command on one machine at a time, while the others wait to take over:
  zkstore lock /PATH -- COMMAND
To see who leads:
  zkstore locks /""",
    "unlock, release, force-unlock, break, steal, resign": _UNLOCK,
    # --- access ---
    "grant, allow, chmod, chown, setfacl, getfacl, can-i, share": _GRANT,
    "revoke": _REVOKE,
    "passwd, chpasswd, htpasswd": _PASSWORD,
    "rotate, keygen, keyring, renew": """\
To make a new secret for the servers, in the folder of `zkstore init`:
  zkstore init --rotate secret
To renew the certificates there:
  zkstore init --renew
To add a dated backup to a folder, and delete all but the newest COUNT there:
  zkstore backup --keep COUNT FOLDER""",
    "ban, block, deny": """\
To close the connections of an address, and refuse new ones for an hour:
  zkstore refuse ADDRESS""",
    "unban, unblock, unlimit": """\
To list the rate limits and refused addresses:
  zkstore limits
To remove one:
  zkstore lift TARGET""",
    "throttle, ratelimit, rate-limit": """\
To limit a session, an address, an identity or a subtree to COUNT requests a second:
  zkstore limit TARGET COUNT""",
    "kill, kick, evict, terminate, disconnect": f"""\
To end a client's session, which `zkstore top --clients` shows:
  zkstore end SESSION
{_STOP}""",
    # --- servers ---
    "serve, start, start-foreground, run, up, agent, dev, daemon, zkserver, zkserver.sh, server start, server run,"
    " cluster start, cluster up, ensemble start": """\
To run a server:
  zkstore serve
To run three on this machine:
  zkstore serve --ensemble 3""",
    "init, setup, install, bootstrap, enable, systemd, systemctl, service install, service enable, cluster init": """\
To write the files that install zkstore as a service, with TLS, systemd units and backups; name one host or several:
  zkstore init HOST
For the steps, see:
  zkstore manual service""",
    "stop, shutdown, down, halt, disable, uninstall, server stop, service stop, cluster stop": _STOP,
    "restart, rolling-restart, reboot, server restart, service restart, rollout restart": f"""\
Restart one server at a time, by stopping it and starting it as before.
{_STOP}""",
    "upgrade, self-update": """\
To give the servers this release, in the folder of `zkstore init`:
  zkstore init --upgrade
To see each server's release:
  zkstore status --versions
For the steps, and the way back, see:
  zkstore manual upgrade""",
    "scale, join, leave, force-leave, decommission, resize": """\
To add or remove a server, in the folder of `zkstore init`:
  zkstore init --add HOST
  zkstore init --remove HOST
For an ensemble that was set up by hand, see:
  zkstore manual ensemble""",
    "move-leader, transfer, transfer-leader, handover, failover, switchover, stepdown, step-down, promote": """\
To make a server the leader:
  zkstore lead ID""",
    "balance, shed, drain, cordon, maint, maintenance": """\
To preview spreading the clients evenly across the servers:
  zkstore rebalance --dry-run
To ask whether the others can do without a server:
  zkstore status --ok-to-stop ID""",
    "rejoin, resync, wipe, reinit": """\
To learn how a stopped member sets its data aside, and gets the tree from the others:
  zkstore reset --help""",
    "status, health, healthcheck, info, ping, ready, isready, wait, doctor, debug, ps, stats, uptime, is-active, ruok,"
    " srvr, mntr, cluster-info, service status, check perf": """\
To show the servers, which one leads, and what is wrong:
  zkstore status
To wait until they are well:
  zkstore status --wait 1m""",
    "is-enabled, is-failed, unit, list-units": """\
systemd knows that: ask `systemctl status zkstore` on the host. To see whether the servers are well:
  zkstore status""",
    "top, monitor, slowlog, hotkeys, latency, activity, who, cons, wchs, processlist": """\
To see which clients and paths cause load:
  zkstore top
To list the clients:
  zkstore top --clients --once
To list slow requests:
  zkstore top --slow --once""",
    "shell, cli, connect, console, repl, zkcli, zkcli.sh": """\
To type commands at a prompt, as in zkCli.sh:
  zkstore shell""",
    "link, ui, web, gui, page, open, browse, dashboard": """\
To print the link to your server's web UI:
  zkstore link
To browse a backup or a data directory:
  zkstore inspect SOURCE web""",
    # --- files ---
    "backup, save, bgsave, archive": """\
To write a backup while the server runs:
  zkstore backup FILE""",
    "export, dump, convert, export /PATH": """\
To print the whole tree as lines of JSON, which hold the passwords of sessions too:
  zkstore export --format jsonl HOST:PORT -
To print one subtree as JSON:
  zkstore tree / --data --json
To write a backup:
  zkstore backup FILE""",
    "restore /PATH": """\
To preview taking back the last change of a znode:
  zkstore undo /PATH
To list what was deleted there, with the commands that restore it:
  zkstore inspect HOST:PORT deleted /PATH
To preview putting it back from a backup:
  zkstore restore FILE --subtree /PATH --to HOST:PORT --dry-run""",
    "import, load, restore": """\
To make a new data directory of a backup:
  zkstore restore FILE NEWDIR
To make one of JSON lines, or of ZooKeeper's files:
  zkstore import SOURCE NEWDIR
To preview loading a folder of files into a running server:
  zkstore push DIR /PATH""",
    "inspect, analyze, analyse, examine, decode, segments, zktxnlogtoolkit.sh, zksnapshottoolkit.sh": """\
To show what a data directory, a snapshot or a backup holds:
  zkstore inspect SOURCE
To print its txns:
  zkstore inspect SOURCE log
To list the segments of its log:
  zkstore inspect SOURCE segments""",
    "verify, check, validate, lint": _VERIFY,
    "repair, fsck, fix": """\
To have running servers check and repair their files:
  zkstore scrub
To check a stopped server's files:
  zkstore verify DIR
If a standalone server's data is damaged, to save what is intact:
  zkstore verify DIR --repair-to NEWDIR""",
    "compact, compaction, defrag, vacuum": """\
A server compacts by itself. To purge its history to the budget now, which cannot be undone, and give disk space back:
  zkstore scrub --compact""",
    "prune, purge, clean, cleanup, gc, zkcleanup.sh": _PURGE,
    "migrate": """\
For moving from Apache ZooKeeper, see:
  zkstore manual migrate""",
    # --- tests and help ---
    "crash, chaos, test, fault, inject, fuzz, jepsen, simulate, torture, partition": """\
To check that a temporary server on this disk loses no write in a crash:
  zkstore crash-test .
To run your program once for each fault at each of its requests:
  zkstore sweep -- COMMAND
For crashes and partitions in pytest, see:
  zkstore manual test-servers""",
    "bench, benchmark, perf, stress": """\
zkstore has no command for benchmarks. For its figures, and how to measure yours, see:
  zkstore manual performance""",
    "manual, man, doc, docs, explain, tutorial, guide, examples": """\
To list the pages of the manual; add words to search it:
  zkstore manual""",
    "completion, autocomplete": """\
To print the script for Tab completion, which bash or zsh must `eval`:
  zkstore --completion""",
    "-v, -version": """\
To print the version:
  zkstore --version""",
    "-help, -?, ?, commands": """\
To list the commands:
  zkstore --help""",
}
"""What users type as a command. zkstore's own commands are here for the forms `kv get` and `shell backup`."""
