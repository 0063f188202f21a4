"""The rows of the manual's lists of admin commands and four-letter words.

The names come from the server's own routes and tables, so a new command appears by itself. Its description is its entry
in `MEANINGS`, or else the first line of its handler's docstring.
"""

import inspect
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Final, cast

from zkstore.admin.commands.table import COMMANDS
from zkstore.admin.four_letter_words import WORDS
from zkstore.admin.http_routes import SOURCES, Recovering
from zkstore.net.http.routes import Route
from zkstore.server.config.config import Config
from zkstore.server.health.facts import WORD as HEALTH_WORD
from zkstore.server.view import ServerView

MEANINGS: Final = {
    "configuration": "ports, directories, timeouts and the server's id",
    "connection_stat_reset": "resets the counters that the command `connections` shows",
    "connections": "each connection, with its session, counters and latencies",
    "dirs": "the size of the data and of the transaction log on disk",
    "dump": "the sessions, grouped by expiry time, and their ephemeral znodes",
    "end_session": "ends a session, even if its client is connected to another server; example body:"
    ' `{"session": "0x100003a2b4c0007"}`',
    "environment": "details of zkstore's release, the host and the server's process",
    "get_trace_mask": "the trace mask, a number that selects what ZooKeeper logs; zkstore ignores it",
    "hand_over": "makes the server that you name the leader; any server accepts this command; example body:"
    ' `{"server_id": 2}`',
    "hash": "checksums of the tree at recent zxids, with which you can check that two servers have the same data",
    "initial_configuration": "the settings that differ from their defaults",
    "is_read_only": "whether the server is in read-only mode",
    "last_snapshot": "the zxid and time of the newest snapshot",
    "leader": "the leader's id and address",
    "lift": "removes a rate limit or a block that was set with the command `limit` or `refuse`; example body:"
    ' `{"target": "/app"}`',
    "limit": "limits the requests per second of a session, an address, a login or a subtree; example body:"
    ' `{"target": "/app", "rate": 100, "duration_s": 600}`',
    "limits": "the rate limits and blocked addresses, each with the number of requests that this server has delayed, or"
    " of connections that it has refused",
    "monitor": "all metrics, except those that would reveal znode paths",
    "observer_connection_stat_reset": "does nothing; it exists because tools for ZooKeeper may call it",
    "observers": "the observers that are in sync with this server",
    "refuse": "makes all servers refuse client connections from an address; example body:"
    ' `{"target": "10.0.0.7", "duration_s": 600}`',
    "rebalance": "is used by `zkstore rebalance`, which spreads the clients evenly over the servers. With"
    ' `{"server_id": 2, "share": 40, "close_max": 5}`, server 2 refuses new clients for up to 10 s while it has 40 or'
    " more, and closes up to 5 connections beyond those 40",
    "restore": "replaces the tree with the snapshot that you send as the request's body; clients keep their sessions",
    "ruok": "a health check: status 503 while the server is loading its data, and 200 afterwards",
    "scrub": "starts to check and repair all data files, and returns the scrub's `number`. The scrub is over when the"
    " field `ended` of the command `scrub_status` reaches that number",
    "compact": "starts a scrub, and then compacts this server's files to free disk space. To get the result, call"
    " `scrub_status`, and read the field `compaction`",
    "scrub_status": "how many scrubs have started and finished (the fields `begun` and `ended`), how many damaged files"
    " they have found (`found`), and which files are still damaged (`unrepaired`)",
    "server_stats": "the server's mode (such as leader or follower), its last zxid, its request counters and"
    " latencies, and the number of znodes",
    "set_trace_mask": "sets the number that `get_trace_mask` shows; in zkstore, that number has no effect",
    "share": "how many clients are connected to each server, and how many of them `zkstore rebalance` could move to"
    " another server",
    "shed_connections": 'closes a percentage of the client connections; example body: `{"percentage": 30}`',
    "snapshot": "downloads the whole tree, in Apache ZooKeeper's snapshot format",
    "stat_reset": "resets the server's counters and latencies",
    "stats": "the server's statistics, and an entry for each connection",
    "system_properties": "what the command `environment` shows, and the settings that differ from their defaults",
    "health": "the faults of the whole ensemble, each with its cause and remedy; see `zkstore manual alerts`",
    "top": "the busiest clients and paths, and slow requests; see `zkstore manual load`",
    "voting_view": "the voters and their addresses",
    "warnings": "the current warnings, such as large znodes, expiring certificates or an overdue backup",
    "watch_summary": "three counts: the watches on znodes' data, the connections that have set these watches, and the"
    " watched paths",
    "watches": "the watched paths of each session",
    "watches_by_path": "the sessions that watch each path",
    "zabstate": "the server's current phase in the replication protocol (Zab): `election` while it has no leader,"
    " and `broadcast` in normal operation",
}
"""By the primary name of an admin command."""

_WORD_MEANINGS: Final = {
    HEALTH_WORD: "the state of the whole ensemble, for `zkstore status`",
    "ruok": "a health check; the server replies `imok`, even if it has no leader",
}
"""For the words that differ from their admin command, or have none."""


def admin_commands() -> Iterator[Sequence[str]]:
    """Yield the name, the aliases, the methods and the meaning of each admin command."""
    for name, routes in sorted(_routes_by_command().items()):
        aliases = dict.fromkeys(f"`{alias}`" for alias in map(_name, routes) if alias != name)
        methods = dict.fromkeys(route.method for route in routes)
        yield f"`{name}`", ", ".join(aliases), ", ".join(methods), _meaning(name, routes[0].handler)


def public_commands() -> str:
    """Return the sentence that names the commands that need no rights."""
    names = ", ".join(f"`{command.names[0]}`" for command in COMMANDS if command.is_public)
    return f"Any caller may run these commands: {names}."


def four_letter_words() -> str:
    """Return a list of all words. Most mean the same as an admin command, and need no description of their own."""
    commands = {name for command in COMMANDS for name in command.names}
    words = sorted({each.decode() for each in WORDS} - _WORD_MEANINGS.keys())
    assert commands >= set(words), "a word that is no admin command needs a meaning"
    lines = [f"- `{word}`: {meaning}" for word, meaning in sorted(_WORD_MEANINGS.items())]
    names = ", ".join(f"`{word}`" for word in words)
    lines.append(f"- {names}: each does the same as the admin command with that name or alias")
    return "\n".join(lines)


def _routes_by_command() -> dict[str, list[Route]]:
    """Group the routes by their command's primary name. Outside `COMMANDS`, aliases follow it and share its handler."""
    config = Config()
    view = cast(ServerView, Recovering(config))
    primary = {name: command.names[0] for command in COMMANDS for name in command.names}
    first_name: dict[object, str] = {}
    grouped: dict[str, list[Route]] = {}
    for route in (route for source in SOURCES for route in source(view)):
        name = _name(route)
        if route.path == f"{config.admin_command_url}/{name}" and name not in ("", "*"):
            grouped.setdefault(primary.get(name) or first_name.setdefault(_target(route), name), []).append(route)
    return grouped


def _target(route: Route) -> object:
    """Return what a route calls. Two partials are never equal, even with the same function and arguments."""
    handler = route.handler
    return (handler.func, handler.args) if isinstance(handler, partial) else handler


def _name(route: Route) -> str:
    return route.path.rpartition("/")[2]


def _meaning(name: str, handler: object) -> str:
    function = next((command.run for command in COMMANDS if command.names[0] == name), handler)
    return MEANINGS.get(name) or (inspect.getdoc(function) or "").partition("\n")[0]
