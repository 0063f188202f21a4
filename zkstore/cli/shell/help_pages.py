"""The texts of the shell's `help` command: a summary, the options and an example for each command."""

from collections.abc import Mapping
from typing import Final, NamedTuple

from zkstore.cli.shell.syntax import Command

_USAGE_WIDTH: Final = 34  # A longer usage pushes its summary to the next line, so that the list fits in 80 columns.
_HELP_FLAGS: Final = frozenset({"-h", "--help"})

_AT: Final = {"--at": "read from history: give a zxid, a time, or how long ago; the server must keep history"}
_VERSION: Final = {"-v": "only if the znode has this version, as `stat` shows it"}
_FILE: Final = {"--file": "instead of the word `data`, take a file byte for byte; - is standard input, unless empty"}
_STAT: Final = {"-s": "also show the znode's Stat"}
_WATCH: Final = {"-w": "watch for the next change"}

SEARCHED_MAX: Final = 20_000
SHOWN_MAX: Final = 20
_SEARCH: Final = {
    "--all": f"show every row, not just the first {SHOWN_MAX} of each",
    "--limit": f"how many znodes to search; {SEARCHED_MAX} by default",
}


class HelpPage(NamedTuple):
    """The help for one command.

    Attributes:
        summary: what it does, in a few words.
        example: a command line that works as written, given that its paths exist.
        options: the description of each option.
        details: what else a user must know, in lines that fit a terminal.
    """

    summary: str
    example: str
    options: Mapping[str, str] = {}
    details: str = ""


PAGES: Final[Mapping[str, HelpPage]] = {
    "create": HelpPage(
        "create a znode",
        "create /app/config 'a b' world:anyone:r",
        {
            "-s": "sequential: the server appends a rising number to the name",
            "-e": "ephemeral: deleted when this session ends",
            "-c": "container: deleted when its last child is gone",
            "-t": "TTL: deleted after this many ms without a change or children",
            **_FILE,
        },
    ),
    "get": HelpPage(
        "show a znode's data",
        "get -s /app/config",
        {
            **_STAT,
            **_WATCH,
            "-b": "show the data in base64",
            "-x": "show the data in hexadecimal",
            "--raw": "write only the data, byte for byte, without a newline",
            **_AT,
        },
    ),
    "set": HelpPage(
        "change a znode's data",
        "set /app/config 'count=1'",
        {**_STAT, **_VERSION, "-b": "the data is given in base64", **_FILE},
    ),
    "put": HelpPage(
        "set a znode, or create it",
        "put /app/db/host db1.example.com",
        {
            **_FILE,
            "--acl": "the ACL of new znodes, as scheme:id:perms,...; an existing znode keeps its own",
            "--version": "write only over this version, as `get --json` shows it, and create nothing",
        },
        "Missing parents are created in the same txn. New znodes get the ACL of their\n"
        "parent; where that may be more open than you expect, --acl is required.",
    ),
    "stat": HelpPage(
        "show versions, times and counts",
        "stat /app/config",
        {**_WATCH, **_AT},
        "No server sends a TTL to clients. `zkstore inspect HOST:PORT stat PATH` shows it.",
    ),
    "ls": HelpPage(
        "list a znode's children", "ls -R /app", {**_STAT, **_WATCH, "-R": "include the whole subtree", **_AT}
    ),
    "delete": HelpPage("delete a znode without children", "delete /app/config", _VERSION),
    "deleteall": HelpPage(
        "delete a znode and all below it",
        "deleteall /app",
        {
            "-b": "znodes to delete in one transaction; by default all if the server can, and otherwise 1000",
            "--dry-run": "only count the znodes, and name the live ephemerals among them",
        },
    ),
    "rm": HelpPage(
        "delete a znode or a subtree",
        "rm /app/config",
        {
            "-r": "with all below it; without --apply, only count the znodes, and name the live ephemerals",
            "-R": "the same as -r",
            **_VERSION,
            "--apply": "with -r: delete the subtree",
        },
    ),
    "tree": HelpPage(
        "draw a znode and all below it",
        "tree /app --depth 2",
        {"--depth": "how many levels to draw", "--data": "show the values too, as of one moment"},
    ),
    "locks": HelpPage("show who holds, leads and waits", "locks /app", _SEARCH),
    "services": HelpPage("show the instances of services", "services /app", _SEARCH),
    "getEphemerals": HelpPage("list this session's ephemerals", "getEphemerals /app"),
    "getAllChildrenNumber": HelpPage("count all znodes below one", "getAllChildrenNumber /app"),
    "sync": HelpPage("catch this server up with the leader", "sync /app"),
    "getAcl": HelpPage("show who may do what with a znode", "getAcl /app/config", _STAT),
    "setAcl": HelpPage(
        "set who may do what with a znode",
        "setAcl /app/config world:anyone:r,auth::cdrwa",
        {
            **_STAT,
            "-v": "only if the ACL has this version",
            "-R": "include the whole subtree",
            "--dry-run": "with -R, only show who would gain or lose access",
        },
    ),
    "addauth": HelpPage("add an identity to this session", "addauth digest alice:PASSWORD"),
    "whoami": HelpPage("show this session's identities", "whoami"),
    "access": HelpPage("explain what you may do, and why", "access /app/config"),
    "addWatch": HelpPage(
        "watch for every change from now on",
        "addWatch -m PERSISTENT /app",
        {"-m": "PERSISTENT: the znode and its list of children; PERSISTENT_RECURSIVE: the whole subtree"},
    ),
    "removewatches": HelpPage(
        "remove watches from a znode",
        "removewatches /app",
        {
            "-c": "only child watches",
            "-d": "only data watches",
            "-p": "only persistent watches",
            "-r": "only persistent recursive watches",
            "-a": "all watches; this is the default",
            "-l": "remove the watches locally, even without a connection",
        },
    ),
    "watch": HelpPage(
        "print changes until Ctrl-C",
        "watch -R /app --data",
        {
            "-R": "include the whole subtree",
            "--data": "show the current values, and then each new one",
            "--from": "start in the past: give a zxid, a time, or how long ago",
        },
        "It goes on after a lost connection or session, and reports what has changed\n"
        "meanwhile. (reread) marks a change before which values may have been skipped.",
    ),
    "printwatches": HelpPage("switch printing of events on or off", "printwatches off"),
    "listquota": HelpPage("show a subtree's quota and usage", "listquota /app"),
    "setquota": HelpPage(
        "set a quota on a subtree",
        "setquota -n 1000 /app",
        {
            "-n": "soft limit on znodes: the server only logs an excess",
            "-b": "soft limit on bytes of data: the server only logs an excess",
            "-N": "hard limit on znodes: a server with enforceQuota refuses an excess",
            "-B": "hard limit on bytes of data: a server with enforceQuota refuses an excess",
        },
    ),
    "delquota": HelpPage(
        "remove a subtree's quota",
        "delquota -n /app",
        {
            "-n": "only the soft limit on znodes",
            "-b": "only the soft limit on bytes",
            "-N": "only the hard limit on znodes",
            "-B": "only the hard limit on bytes",
        },
    ),
    "config": HelpPage(
        "show the ensemble's members", "config", {"-c": "show only the addresses for clients", **_WATCH, **_STAT}
    ),
    "reconfig": HelpPage(
        "change the ensemble's members",
        "reconfig -add 'server.4=zk4:2888:3888;2181'",
        {
            "-add": "servers to add or to change",
            "-remove": "ids of servers to remove",
            "-members": "replace all members with these",
            "-file": "replace all members with those in a file, one on each line",
            "-v": "only if this is the configuration's version, as `config` shows it",
            "-s": "also show the configuration's Stat",
        },
    ),
    "connect": HelpPage("open a session on another server", "connect 127.0.0.1:2182"),
    "close": HelpPage("end this session", "close"),
    "quit": HelpPage("leave the shell", "quit"),
    "exit": HelpPage("leave the shell", "exit"),
    "help": HelpPage("list the commands, or explain one", "help get"),
    "version": HelpPage("show this program's version", "version"),
    "history": HelpPage("show the last commands with numbers", "history"),
    "redo": HelpPage("repeat a command by its number", "redo 3"),
}


def overview(commands: Mapping[str, Command]) -> str:
    """Return the list of all commands, with their usage and summary."""
    lines = ["zkstore shell -server host:port cmd args"]
    for name, command in sorted(commands.items()):
        usage = _usage(command)
        summary = PAGES[name].summary
        if len(usage) > _USAGE_WIDTH:
            lines.append(f"\t{usage}")
            usage = ""
        lines.append(f"\t{usage:<{_USAGE_WIDTH}}  {summary}")
    return "\n".join([*lines, "", "`help get` explains one of them, with an example."])


def explanation(command: Command) -> str:
    """Return the help text of one command."""
    page = PAGES[command.name]
    width = max(map(len, page.options), default=0)
    options = [f"\t{option:<{width}}  {what}" for option, what in page.options.items()]
    details = page.details.splitlines()
    return "\n".join([_usage(command), f"\t{page.summary}", *options, *details, f"example: {page.example}"])


def explanation_value(command: Command) -> dict[str, object]:
    """Return the help of one command as a JSON value."""
    return {"name": command.name, "usage": _usage(command), **PAGES[command.name]._asdict()}


def wants_help(arguments: list[str]) -> bool:
    """Return whether a command's arguments include -h or --help."""
    end = arguments.index("--") if "--" in arguments else len(arguments)
    return not _HELP_FLAGS.isdisjoint(arguments[:end])


def _usage(command: Command) -> str:
    return f"{command.name} {command.usage}".rstrip()
