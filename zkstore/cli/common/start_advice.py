"""What `restore` and `import` say about starting servers on a new data directory."""

from __future__ import annotations

from shlex import join


def start_advice(done: str, *flags: str) -> str:
    """Return the next steps for a directory that was `done`, such as "restored". `flags` point a server at it.

    They have no command to paste, because a member that starts without its zoo.cfg forks its ensemble's history.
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
