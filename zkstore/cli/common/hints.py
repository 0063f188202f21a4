"""What to tell a user who guesses a command or an option that zkstore lacks. It is imported only after such a guess.

Every hint must be safe to follow word for word. So a similar name is offered only for a slip of one letter.
"""

from collections.abc import Collection, Iterable
from difflib import SequenceMatcher
from typing import Final

_SUGGESTIONS: Final = {
    **dict.fromkeys(("start", "start-foreground", "run", "server", "zkServer.sh"), "serve"),
    **dict.fromkeys(("cli", "client", "connect", "zkCli", "zkCli.sh"), "shell"),
    **dict.fromkeys(("-v", "-version", "--v"), "--version"),
    **dict.fromkeys(("-help", "-?"), "--help"),
    **dict.fromkeys(("slowlog", "hotkeys", "monitor"), "top"),
    **dict.fromkeys(("man", "doc", "docs"), "manual"),
    **dict.fromkeys(("ui", "web", "page", "open"), "link"),
    **dict.fromkeys(("health", "info", "ruok", "srvr", "mntr"), "status"),
    **dict.fromkeys(("-server", "--server"), "`shell --server`"),
    **dict.fromkeys(("ban", "block", "deny"), "refuse"),
    **dict.fromkeys(("unban", "unblock", "unlimit", "allow"), "lift"),
    **dict.fromkeys(("setup", "install", "bootstrap", "cert", "certs"), "init"),
    "throttle": "limit",
    **dict.fromkeys(("leader", "move-leader", "transfer", "handover"), "lead"),
    **dict.fromkeys(("balance", "shed"), "rebalance"),
    "flock": "lock",
    **dict.fromkeys(("upload", "upconfig"), "push"),
    **dict.fromkeys(("pull", "download", "downconfig"), "`follow PATH DIR --once`"),
    "completion": "--completion",
    **dict.fromkeys(("rejoin", "resync", "wipe"), "reset"),
    **dict.fromkeys(("compact", "compaction", "defrag", "vacuum"), "`scrub --compact`"),
    **dict.fromkeys(("expire", "kick"), "end"),
    **dict.fromkeys(("clients", "connections", "sessions", "cons", "who"), "`top --clients`"),
    **dict.fromkeys(("ping", "ready", "healthcheck", "doctor", "ps", "members", "cluster", "stats"), "status"),
    **dict.fromkeys(("service", "systemd", "deploy"), "init"),
    **dict.fromkeys(("crash", "chaos", "test"), "`crash-test` for a server, or `sweep` for your program"),
    **dict.fromkeys(("rollback", "revert"), "`undo` for a change, or `restore` for a backup"),
    **dict.fromkeys(("dump", "convert"), "export"),
    **dict.fromkeys(("wal", "txns"), "`inspect DIR log`"),
    **{name: f"`inspect DIR {name}`" for name in ("find", "grep", "du", "segments", "blame")},
    **dict.fromkeys(("rm", "del", "remove"), "`shell delete`"),
    "cat": "get",
    "set": "put, or `shell set`",
    "list": "ls for znodes, or `inspect DIR snapshots`",
    "load": "`restore` for a backup, or `import` for JSON lines",
    "compare": "diff",
    "wait": "`status --wait 1m`",
    "migrate": "`manual migrate`",
    "exists": "`shell stat`",
    "upgrade": "`manual upgrade`",
}
"""Commands that users of ZooKeeper and other tools type out of habit, and what to suggest instead."""

_ROTATION: Final = "`zkstore backup --keep COUNT DIR FOLDER` adds a dated backup, and deletes all but the newest COUNT"
_STOP: Final = (
    "stop a server with Ctrl-C, `systemctl stop zkstore`, or `kill` and its process id, which is in the file `lock` of"
    " its data directory while it runs"
)
_LOG: Final = "a server logs to stderr: start it with `2>> FILE`, or use `journalctl -u zkstore` under systemd"
_PREVIEW: Final = "it only shows a preview, unless you add --apply"
_SWEEP: Final = "to test your own program, use `zkstore sweep -- COMMAND`"
_ONE_SUBTREE: Final = (
    "it always copies the whole tree. `zkstore inspect SOURCE tree /PATH` shows one subtree, and `zkstore restore` puts"
    " one back with --subtree. To leave znodes out, filter the lines of `zkstore export --format jsonl SOURCE -`"
)

_COPY: Final = (
    "`zkstore get --raw FROM | zkstore put TO --file -` copies a value, and `zkstore restore HOST:PORT --subtree FROM"
    " --as TO --to HOST:PORT` a subtree"
)
_TXN: Final = "`zkstore push` writes a folder of files in one txn; for other txns, see `zkstore manual multi`"

MISSING_SHELL_COMMANDS: Final = {
    **dict.fromkeys(("cp", "copy"), _COPY),
    **dict.fromkeys(("mv", "rename"), f"a znode cannot be renamed. {_COPY}"),
    **dict.fromkeys(("multi", "txn"), _TXN),
    "edit": "use the web UI (`zkstore link`), or `zkstore get --raw PATH > FILE` and `zkstore put PATH --file FILE`",
}
"""What users try on znodes that no command of the shell does, and the nearest way."""

_MISSING_COMMANDS: Final = {
    ("stop", "shutdown", "down"): _STOP,
    ("kill",): f"`zkstore end` ends a session; {_STOP}",
    ("restart", "rolling-restart"): (
        f"{_STOP}. Then start it as before. In an ensemble, restart one server at a time, each after"
        " `zkstore status --ok-to-stop ID --wait 5m` has succeeded"
    ),
    ("log", "logs", "tail"): f"{_LOG}. `zkstore inspect DIR log --tail 20` shows the last txns",
    ("config", "conf", "settings", "reload", "log-level"): (
        "to change a setting, restart the server with another flag or zoo.cfg; only certificates and users are reloaded"
        " while it runs. `zkstore serve --help-all` lists the settings, and `curl localhost:8080/commands/conf` shows"
        " the main ones of a running server. `zkstore shell config` shows the ensemble's members"
    ),
    ("metrics", "prometheus"): "a server has them on its HTTP port: `curl localhost:8080/metrics`",
    ("user", "users", "passwd", "auth", "acl"): "`zkstore manual security` shows how to add users and ACLs",
    ("check", "validate"): "`zkstore verify SOURCE` checks data, and `zkstore serve CONFIG --check` checks settings",
    ("repair", "fsck", "recover"): (
        "use `scrub` for running servers, or `verify DIR` for a stopped one. If a standalone server's data is damaged,"
        " `zkstore verify DIR --repair-to NEWDIR` saves what is intact"
    ),
    ("snapshot", "snapshots", "snap", "save", "checkpoint", "backups"): """use one of these:
  zkstore backup FILE             take a snapshot of your server, as a plain file that `ls` lists and `rm` deletes
  zkstore inspect FILE            show what it holds
  zkstore restore FILE NEWDIR     make a data directory of it
  zkstore inspect DIR snapshots   list the snapshots that a server writes and deletes by itself
"""
    + _ROTATION,
    ("prune", "purge", "clean", "cleanup", "gc", "rotate", "zkCleanup.sh"): (
        f"backups are plain files, which `rm` deletes. {_ROTATION}. Delete nothing in a data directory: the server"
        " purges its own snapshots and log, and `zkstore scrub --compact` gives the disk space back"
    ),
}
"""Tasks that no single command does, and the nearest way."""

_EQUIVALENT_OPTIONS: Final = {
    **dict.fromkeys(("p", "port"), ("--client-port", "--server")),
    **dict.fromkeys(("d", "dir", "data", "directory", "datadir"), ("--data-dir", "--dir")),
    **dict.fromkeys(("bind", "listen", "address", "ip"), ("--client-host", "--server")),
    **dict.fromkeys(("s", "host", "hosts", "servers", "endpoints", "zookeeper"), ("--server",)),
    **dict.fromkeys(("v", "vv", "verbose", "debug", "q", "quiet"), ("--log-level",)),
    **dict.fromkeys(("n", "nodes", "cluster", "replicas"), ("--ensemble", "--servers", "--limit")),
    **dict.fromkeys(("http-port", "web-port"), ("--admin-port",)),
    **dict.fromkeys(("user", "password"), ("--auth",)),
    **dict.fromkeys(("f", "overwrite"), ("--force",)),
    **dict.fromkeys(("prefix", "subtree"), ("--path",)),
    **dict.fromkeys(("time", "zxid", "as-of"), ("--at", "--duration")),
    **dict.fromkeys(("repair", "fix"), ("--repair-to",)),
    **dict.fromkeys(("snapshot-every", "snapshot-period"), ("--snapshot-interval",)),
    **dict.fromkeys(("o", "out"), ("--output",)),
    "format": ("--json",),
    "since": ("--from",),
    "until": ("--to", "--at"),
    "last": ("--tail",),
    "ssl": ("--tls",),
}
"""Maps options of other programs to zkstore's equivalents. The first one that the command has is suggested."""

_MISSING_OPTIONS: Final[dict[str, dict[tuple[str, ...], str]]] = {
    "serve": {
        ("c", "f", "conf", "config"): "name the file without an option",
        ("daemon", "detach", "background"): "it stays in the foreground; use systemd, or end the line with &",
        ("pid-file", "pidfile"): "a running server's process id is in the file `lock` of its data directory",
        ("log", "log-file", "logfile"): _LOG,
        ("password", "user", "username", "auth", "require-auth", "token"): (
            "to serve only clients with a password, give both `--sasl-users-file FILE`, with lines of user = password,"
            " and `--require-sasl true`; see `zkstore manual security`"
        ),
        ("tls", "ssl", "cert", "key", "tls-cert", "tls-key"): "`zkstore manual security` shows how to switch on TLS",
        ("backup", "backup-dir", "backup-every", "backup-interval", "snapshot-dir"): (
            "a server writes snapshots only into its data directory (--snapshot-interval). For copies elsewhere, use"
            f" cron or a systemd timer: {_ROTATION}"
        ),
        ("restore", "snapshot", "from", "from-snapshot", "from-backup"): (
            "run `zkstore restore SOURCE NEWDIR` first, and serve it with `--data-dir NEWDIR`"
        ),
        ("read-only", "readonly"): "to browse data without changing it, use `zkstore inspect SOURCE web`",
        ("dry-run", "validate"): "--check checks the settings, and starts no server",
    },
    "status": {("watch", "follow"): "`watch zkstore status` repeats it, and `zkstore top` shows the servers live"},
    "crash-test": {
        ("kills", "crashes", "rounds", "iterations", "runs", "count"): "it kills again and again until --duration ends",
        ("seed", "failpoint"): (
            "its kills depend on timing, so no run repeats another. To crash a server at a fixed place, see"
            " `zkstore failpoints`"
        ),
        ("power-cut", "power-loss"): (
            "it cannot simulate a power cut. Run `zkstore crash-test --server HOST:PORT` against a spare server on"
            " another machine, and cut that machine's power"
        ),
        ("fault", "faults", "disk-full", "slow-disk", "partition"): (
            "it only kills servers. In a test, use Server.disk_full(), Server.disk_slow() or Ensemble.partition();"
            " see `zkstore manual test-servers`"
        ),
        ("restore", "snapshot", "from"): (
            "it writes a tree of its own. To crash a server on a copy of yours, use Server(restore=SOURCE) and its"
            " crash(); see `zkstore manual test-servers`"
        ),
        ("keep", "keep-data", "no-cleanup"): (
            "it keeps its files only if the test fails. For a crashed server's files, use Server(data_dir=NEWDIR) and"
            " its crash(); see `zkstore manual test-servers`"
        ),
        ("p", "port", "host", "dir", "data-dir"): "name DIR without an option; the test picks its own ports",
        ("leader", "kill-leader", "servers"): "`--ensemble 3` kills the leader, a follower and all three",
        ("o", "output", "report"): "add `--json > FILE` to save the report",
        ("command", "exec", "script"): _SWEEP,
    },
    "backup": {
        ("path", "subtree", "prefix", "include", "exclude", "redact"): _ONE_SUBTREE,
        ("o", "out", "output", "file", "to", "data-dir"): "name SOURCE and the new FILE without an option",
        ("every", "interval", "schedule"): f"run it from cron or a systemd timer: {_ROTATION}",
        ("compress", "gzip", "verify"): "every backup file is compressed, and is read back",
        ("encrypt",): "give - as FILE, and pipe the backup into a program that encrypts it",
    },
    "export": {
        ("path", "subtree", "prefix", "include", "exclude", "redact"): _ONE_SUBTREE,
        ("o", "out", "output", "file", "to", "data-dir"): "name SOURCE and OUT without an option",
    },
    "restore": {("o", "out", "output", "dir", "data-dir"): "name the new directory after SOURCE, without an option"},
    "undo": {("dry-run", "preview"): _PREVIEW},
    "push": {
        ("dry-run", "preview", "diff"): _PREVIEW,
        ("f", "force"): "if somebody else has written a file, it refuses, and offers --merge or --overwrite ZXID",
        ("ignore", "skip"): "--exclude GLOB leaves files and znodes alone",
        ("check",): "--exit-code lets a preview exit with 1 if something differs",
    },
}
"""For each command, the options that have no equivalent, and the nearest way."""

EXTRA_ARGUMENTS: Final = {"crash-test": _SWEEP}
"""What a user may have wanted who gives a command too many arguments."""


def for_command(name: str, commands: Collection[str], shell_commands: Collection[str]) -> str:
    """Return the advice for the unknown command `name`."""
    if way := _look_up(name, _MISSING_COMMANDS) or MISSING_SHELL_COMMANDS.get(name):
        return way
    if near := _SUGGESTIONS.get(name) or (f"`shell {name}`" if name in shell_commands else _mistyped(name, commands)):
        return f"did you mean {near}?"
    if name.startswith("-"):
        return "the command comes first, then its options: zkstore COMMAND [ARGUMENTS]"
    return f"choose from {', '.join(commands)}. `zkstore --help` explains them"


def for_option(command: str, name: str, known: Collection[str], listed: Collection[str]) -> str:
    """Return the advice for the unknown option `name`. `listed` are those of the `known` options that --help shows."""
    bare = name.lstrip("-")
    if way := _look_up(bare, _MISSING_OPTIONS.get("serve" if command == "observe" else command, {})):
        return way
    equivalents = [each for each in (f"--{bare}", *_EQUIVALENT_OPTIONS.get(bare, ())) if each in known]
    if not equivalents and bare in ("V", "v", "version"):
        return "`zkstore --version` prints the version"
    if near := equivalents[0] if equivalents else _mistyped(bare, known):
        return f"did you mean {near}?"
    related = [each for each in known if set(bare.split("-")) <= set(each.split("-"))]
    if related and "--help-all" in known:
        return f"--help-all explains {', '.join(related)}"
    return f"it has {', '.join(listed)}"


def _look_up(name: str, ways: dict[tuple[str, ...], str]) -> str:
    return next((way for names, way in ways.items() if name in names), "")


def _mistyped(typed: str, names: Iterable[str]) -> str:
    """Return the name that `typed` misses by a slip, such as a wrong, missing or swapped letter, or ""."""
    typed = typed.lower().replace("_", "-")
    near = []
    for name in names:
        bare = name.lstrip("-")
        shared = sum(block.size for block in SequenceMatcher(None, typed, bare).get_matching_blocks())
        unshared = len(typed) + len(bare) - 2 * shared
        if typed[:1] == bare[:1] and unshared <= 2 < shared:
            near.append((unshared, name))
    return min(near)[1] if near else ""
