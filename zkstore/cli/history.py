"""`zkstore history`: shows a znode's versions on a running server, and who wrote them."""

import argparse
from collections.abc import Iterable
from typing import Any, Final

import trio

from zkstore.cli.common import admin_options, credentials, server_options, web_access
from zkstore.cli.common.acl_format import acl_value
from zkstore.cli.common.connecting import client_of
from zkstore.cli.common.parsing import Parser
from zkstore.cli.common.screen import Screen, data_value, path_text, preview, time_text
from zkstore.cli.inspect.history import detail_lines
from zkstore.client import connect_string
from zkstore.control import remote_history
from zkstore.control.remote_history import NewestVersions, NotSuperError, PastVersion
from zkstore.errors import ConfigError, StorageError, ZkStoreError
from zkstore.model import acl as acls
from zkstore.model import zxid as zxids
from zkstore.model.escaping import escape_line
from zkstore.model.integers import hex_text
from zkstore.offline.inspection.znode_versions import ChangeKind

_LIMIT: Final = 20
_EPILOG: Final = """\
The newest version comes last. Each znode below PATH has a history of its own. `zkstore undo PATH` reverts the last
change, and `zkstore undo --txn ZXID` one that is listed here.

Your own server on this machine needs no login, and super sees everything. Anybody else needs a role, a certificate
or a SASL login, and the server's HTTP port. They see up to 500 versions, if they may read the znode now and could by
its ACL of then. Only super sees deleted znodes.
Paths are the server's own. If ZKSTORE_SERVER or the profile has a chroot, a path outside it needs --server.

Exit code 0: shown; 1: it failed; 2: wrong usage.

examples:
  zkstore history /shop/threads
  zkstore history /shop/threads --profile ensemble/client-dev --limit 0 --json
"""


def main(arguments: list[str]) -> int:
    parser = _parser()
    options = parser.parse(arguments)
    path = parser.znode_path(options.path)
    if options.limit < 0:
        parser.error("--limit takes a number of versions, or 0 for all")
    server_options.require_inside_chroot(parser, options, path)
    if options.server is None:
        options.server = server_options.only_local_server(parser, "name one with --server HOST:PORT, or with a profile")
    server_options.log_in_as_owner_by_default(options)

    try:
        found = _read(options, path)
    except ZkStoreError as error:
        credentials.print_failure("history", error)
        return 1

    screen = Screen(is_json=options.json)
    if options.json:
        screen.value({"path": path, "versions": list(map(_value, found.versions)), "has_older": found.has_older})
        return 0
    if found.has_older and len(found.versions) == options.limit:
        screen.note("zkstore history: there are older versions; --limit 0 shows them")
    elif found.has_older:
        screen.note("zkstore history: there are older versions, which only super can list")
    for each in found.versions:
        _print(each, screen)
    return 0


def _read(options: argparse.Namespace, path: str) -> NewestVersions:
    if chroot := connect_string.parse(options.server).chroot:
        raise ConfigError(f"history has the server's own paths; name the servers without {chroot}")
    count_max = options.limit or None

    async def read_as_super() -> NewestVersions:
        async with client_of(options.server, options) as client:
            return await remote_history.versions(client, path.encode(), count_max)

    try:
        found = trio.run(read_as_super)
    except NotSuperError:
        found = web_access.read(options, path, lambda server: server.versions(path, count_max))
    if not found.versions:
        raise StorageError(f"the history has no version of {path_text(path.encode())}")
    return found


def _print(past: PastVersion, screen: Screen) -> None:
    version = past.version
    words = [
        zxids.text(version.zxid),
        "-" if version.time_ms is None else time_text(version.time_ms),
        screen.colour(f"{version.what.value:<7}", "cyan"),
    ]
    if version.what is not ChangeKind.DELETED:
        words.append(f"version {version.version}")
    if version.what is ChangeKind.FOUND:
        words.append("before history begins")
    if past.logins:
        words.append(f"by {escape_line(', '.join(past.logins))}")
    if past.address:
        words.append(f"from {escape_line(past.address)}")
    screen.line("  ".join(words))
    screen.difference(_details(past))


def _details(past: PastVersion) -> Iterable[str]:
    version = past.version
    if version.what is ChangeKind.ACL:  # Super gets the hashes too, but they are no use here.
        return detail_lines(version._replace(acl=acls.redact(version.acl), acl_was=acls.redact(version.acl_was)))
    if not past.is_whole:
        return [f"+ {past.size_bytes:,} bytes, which can no longer be read in full"]
    if version.what is ChangeKind.DATA and not past.has_was:
        return [f"+ {preview(version.data)}"]
    return detail_lines(version)


def _value(past: PastVersion) -> dict[str, Any]:
    version = past.version
    return {
        "zxid": zxids.text(version.zxid),
        "time_ms": version.time_ms,
        "what": version.what.value,
        "czxid": zxids.text(version.czxid),
        "version": version.version,
        **data_value(version.data),
        "size_bytes": past.size_bytes,
        "acl": acl_value(acls.redact(version.acl)),
        "session": hex_text(version.session_id) if version.session_id else None,
        "address": past.address or None,
        "logins": past.logins,
    }


def _parser() -> Parser:
    parser = Parser("history", "Show a znode's earlier values and ACLs, and who wrote them.", epilog=_EPILOG)
    parser.add_argument("path", metavar="PATH", help="the znode")
    parser.add_argument(
        "--limit",
        type=int,
        default=_LIMIT,
        metavar="N",
        help=f"show the last N versions, or all for 0 (default: {_LIMIT})",
    )
    server_options.add_arguments(parser)
    admin_options.add_port(parser)
    parser.add_json()
    return parser
