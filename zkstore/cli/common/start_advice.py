"""What `restore` and `import` say about a new data directory, and about starting servers on it."""

from shlex import join
from typing import Any

from zkstore.cli.common.terminal import counted
from zkstore.offline.backup.new_directory import NewDirectory


def tree_fields(new: NewDirectory) -> dict[str, Any]:
    """Describe the directory's tree for JSON."""
    return {"znodes": new.znodes, "sessions": new.sessions, "zxid": f"{new.zxid:#x}", "digest": f"{new.digest:016x}"}


def tree_text(value: dict[str, Any]) -> str:
    """Format the result of `tree_fields`."""
    return f"{counted(value['znodes'], 'znode')}, {counted(value['sessions'], 'session')}, as of zxid {value['zxid']}"


def start_advice(done: str, *flags: str) -> str:
    """Return the steps for starting servers on a new data directory.

    `done` says how the directory was made, such as "restored". `flags` are the server flags that select the directory.
    The steps have no command to paste, because a member that starts without its zoo.cfg forks its ensemble's history.
    """
    return (
        f"a standalone server: stop the old one, and start with its zoo.cfg or flags, and {join(flags)}\n"
        f"an ensemble: stop all members, give each a directory {done} from this same source, with its myid in it, and"
        " start each with its zoo.cfg\n"
        "with a dataLogDir: move the new log/ into an empty dataLogDir, or drop that setting\n"
        f"one member of a running ensemble is never {done}: start it with its zoo.cfg on a directory that has only its"
        " myid\n"
        "`zkstore manual recovery` has the steps"
    )
