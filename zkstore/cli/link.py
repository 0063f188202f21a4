"""`zkstore link`: prints the link that opens a server's web UI as its owner, or only the token in that link."""

from pathlib import Path
from typing import Final

from zkstore.cli.common import terminal
from zkstore.cli.common.parsing import Parser
from zkstore.control import local_servers
from zkstore.errors import ZkStoreError
from zkstore.net import local_sockets
from zkstore.server.access import owner_token
from zkstore.storage.lock import holder_of

_EPILOG: Final = """\
The token makes you super, on the server's machine only. It changes each time the server starts.
Run this command as the server's user, or as root.

examples:
  zkstore link
  echo "Authorization: Bearer $(zkstore link --token)" |
    curl -H @- http://127.0.0.1:8080/commands/connections
"""


def main(arguments: list[str]) -> int:
    """Run the command. The exit code is 1 if no server is found or its token cannot be read."""
    parser = Parser("link", "Print the link that opens a running server's web UI as its owner.", epilog=_EPILOG)
    parser.add_argument(
        "--data-dir", type=Path, metavar="DIR", help="the server's data directory; by default, look for running servers"
    )
    parser.add_flag("--token", text="print only the token, for the Authorization header")
    options = parser.parse(arguments)
    try:
        data_dir = options.data_dir
        is_token = options.token
        print(_links_from_running_servers(is_token) if data_dir is None else _link_from_directory(data_dir, is_token))
    except ZkStoreError as error:
        terminal.print_error(f"zkstore link: {error}")
        return 1
    return 0


def _link_from_directory(data_dir: Path, is_token: bool) -> str:
    try:
        text = owner_token.read(data_dir / (owner_token.TOKEN_FILE if is_token else owner_token.LINK_FILE))
    except PermissionError:
        raise ZkStoreError(f"you may not read {data_dir}; run this as the server's user, or as root") from None
    except FileNotFoundError, NotADirectoryError:
        text = ""
    if not holder_of(data_dir):
        raise ZkStoreError(f"no server runs on {data_dir}; start one, or name its directory with --data-dir")
    if not text:
        raise ZkStoreError(f"the server on {data_dir} is still starting, or has no HTTP port; its log says which")
    return text


def _links_from_running_servers(is_token: bool) -> str:
    if not local_sockets.is_visible():
        raise ZkStoreError("this system does not show which servers run; name the server's --data-dir")
    by_directory = {server.data_dir: server.token if is_token else server.link for server in local_servers.running()}
    if not by_directory:
        raise ZkStoreError("no running server was found; run this as the server's user, or name its --data-dir")
    by_directory = {data_dir: text for data_dir, text in by_directory.items() if text}
    if not by_directory:
        raise ZkStoreError("no server here has an HTTP port; see admin.enableServer, and the server's log")
    if len(by_directory) == 1:
        return next(iter(by_directory.values()))
    if is_token:
        raise ZkStoreError(f"several servers run here; name one with --data-dir: {', '.join(map(str, by_directory))}")
    return "\n".join(f"{link}  {data_dir}" for data_dir, link in by_directory.items())
