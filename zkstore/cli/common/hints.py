"""What to tell a user who guesses an option that a command lacks. It is imported only after such a guess.

Every hint must be safe to follow word for word. So a similar name is offered only for a slip of one letter.
"""

from collections.abc import Collection, Iterable
from difflib import SequenceMatcher
from typing import Final

_ROTATION: Final = "`zkstore backup --keep COUNT DIR FOLDER` adds a dated backup, and deletes all but the newest COUNT"
_LOG: Final = "a server logs to stderr: start it with `2>> FILE`, or use `journalctl -u zkstore` under systemd"
_PREVIEW: Final = "it only shows a preview, unless you add --apply"
_SWEEP: Final = "to test your own program, use `zkstore sweep -- COMMAND`"
_ONE_SUBTREE: Final = (
    "it always copies the whole tree. `zkstore inspect SOURCE tree /PATH` shows one subtree, and `zkstore restore` puts"
    " one back with --subtree. To leave znodes out, filter the lines of `zkstore export --format jsonl SOURCE -`"
)

_WHOLE_SUBTREE: Final = "`tree` shows all paths below a znode, and `grep . ZNODE` their values"

_EQUIVALENT_OPTIONS: Final = {
    **dict.fromkeys(("p", "port"), ("--client-port", "--server")),
    **dict.fromkeys(("d", "dir", "data", "directory", "datadir"), ("--data-dir", "--dir")),
    **dict.fromkeys(("bind", "listen", "address", "ip"), ("--client-host", "--server")),
    **dict.fromkeys(("s", "host", "hosts", "servers", "endpoint", "endpoints", "zookeeper"), ("--server",)),
    **dict.fromkeys(("http-addr", "addr", "url", "connect", "bootstrap-server"), ("--server",)),
    **dict.fromkeys(("context", "kubeconfig"), ("--profile",)),
    **dict.fromkeys(("cacert", "ca-file", "ca-cert"), ("--ca",)),
    **dict.fromkeys(("client-cert", "cert-file"), ("--cert",)),
    **dict.fromkeys(("client-key", "key-file"), ("--key",)),
    **dict.fromkeys(("dial-timeout", "command-timeout", "request-timeout", "t"), ("--timeout",)),
    **dict.fromkeys(("v", "vv", "verbose", "debug", "q", "quiet"), ("--log-level",)),
    **dict.fromkeys(("n", "nodes", "cluster", "replicas"), ("--ensemble", "--servers", "--limit")),
    **dict.fromkeys(("http-port", "web-port"), ("--admin-port",)),
    **dict.fromkeys(("u", "user", "username", "password", "token"), ("--auth",)),
    **dict.fromkeys(("f", "overwrite"), ("--force",)),
    **dict.fromkeys(("prefix", "subtree", "key"), ("--path", "--recursive", "-R")),
    **dict.fromkeys(("r", "R", "recurse", "recursive"), ("--recursive", "-R")),
    **dict.fromkeys(("y", "yes", "commit", "execute", "confirm"), ("--apply", "--yes")),
    **dict.fromkeys(("preview", "dryrun", "noop", "simulate"), ("--dry-run",)),
    **dict.fromkeys(("L", "level", "max-depth", "maxdepth"), ("--depth",)),
    **dict.fromkeys(("max", "max-count", "count", "lines", "head"), ("--limit",)),
    **dict.fromkeys(("m", "message", "tag"), ("--label",)),
    **dict.fromkeys(("prune", "mirror"), ("--delete",)),
    **dict.fromkeys(("try", "nowait", "no-wait", "nonblocking", "nb"), ("--try-once",)),
    **dict.fromkeys(("read", "reader"), ("--shared",)),
    **dict.fromkeys(("old", "all-versions", "deleted", "past"), ("--history",)),
    **dict.fromkeys(("time", "zxid", "as-of", "rev", "revision"), ("--at", "--duration", "--txn", "--from")),
    **dict.fromkeys(("repair", "fix"), ("--repair-to",)),
    **dict.fromkeys(("snapshot-every", "snapshot-period"), ("--snapshot-interval",)),
    **dict.fromkeys(("o", "out"), ("--output", "--format", "--json")),
    **dict.fromkeys(("format", "output", "w", "write-out"), ("--json",)),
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
        ("dev", "memory", "in-memory"): "it needs no option for experiments; its data is always on disk, in --data-dir",
        ("join", "peers", "initial-cluster", "retry-join"): (
            "members are the server lines of a zoo.cfg, which `zkstore init` writes; see `zkstore manual ensemble`"
        ),
        ("dry-run", "validate"): "--check checks the settings, and starts no server",
    },
    "status": {
        ("watch", "follow"): "`watch zkstore status` repeats it, and `zkstore top` shows the servers live",
        ("cluster", "all"): "it always shows all members of the ensemble",
    },
    "history": {
        ("p", "patch", "diff"): "it always shows the values",
        ("r", "R", "recursive", "prefix", "since", "from", "all"): (
            "it shows one znode. `zkstore inspect HOST:PORT log --path PATH --from '1h ago'` shows a subtree's changes"
        ),
    },
    "inspect PATH ls": {("r", "R", "recursive", "recurse", "prefix"): _WHOLE_SUBTREE},
    "inspect PATH get": {("r", "R", "recursive", "recurse", "prefix"): _WHOLE_SUBTREE},
    "follow": {("exec", "command", "cmd", "reload", "on-change"): "give the command last, after --"},
    "lock": {("c", "command", "exec"): "give the command last, after --", ("x", "exclusive"): "that is the default"},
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


def for_option(command: str, name: str, known: Collection[str], listed: Collection[str]) -> str:
    """Return the advice for the unknown option `name`. `listed` are those of the `known` options that --help shows."""
    bare = name.lstrip("-")
    if way := _look_up(bare, _MISSING_OPTIONS.get("serve" if command == "observe" else command, {})):
        return way
    equivalents = [each for each in (f"--{bare}", *_EQUIVALENT_OPTIONS.get(bare, ())) if each in known]
    if not equivalents and bare in ("V", "v", "version"):
        return "`zkstore --version` prints the version"
    if near := equivalents[0] if equivalents else mistyped(bare, known):
        return f"did you mean {near}?"
    related = [each for each in known if set(bare.split("-")) <= set(each.split("-"))]
    if related and "--help-all" in known:
        return f"--help-all explains {', '.join(related)}"
    return f"it has {', '.join(listed)}"


def _look_up(name: str, ways: dict[tuple[str, ...], str]) -> str:
    return next((way for names, way in ways.items() if name in names), "")


def mistyped(typed: str, names: Iterable[str]) -> str:
    """Return the name that `typed` misses by a slip, such as a wrong, missing or swapped letter, or ""."""
    typed = typed.lower().replace("_", "-")
    near = []
    for name in names:
        bare = name.lstrip("-").lower()
        shared = sum(block.size for block in SequenceMatcher(None, typed, bare).get_matching_blocks())
        unshared = len(typed) + len(bare) - 2 * shared
        if typed[:1] == bare[:1] and unshared <= 2 < shared:
            near.append((unshared, name))
    return min(near)[1] if near else ""
