"""`zkstore observe`: joins a running Apache ZooKeeper ensemble as an observer, without reconfiguring it."""

import os
import re
import sys
from functools import partial
from itertools import takewhile
from pathlib import Path
from typing import Final

from zkstore.cli.serve import program as serve
from zkstore.cli.serve.flags import HELP_ALL
from zkstore.control import observing
from zkstore.errors import ConfigError
from zkstore.server.config import settings

_NEW: Final = "--new"

_ARGUMENTS: Final = "SERVERS|ZOO.CFG [--new] [--data-dir DIR] [--client-port PORT] [FLAGS]"

_USAGE: Final = f"""\
usage: zkstore observe {_ARGUMENTS}

Join a running Apache ZooKeeper ensemble as an observer, without changing its configuration. The observer records every
write from now on, so you get history, undo and backups. It also serves clients on this machine.

  SERVERS      all voters, by their quorum ports: zk1:2888,zk2:2888,zk3:2888
               A voter's id and further addresses are optional: 1=zk1:2888|zk1-b:2888
  ZOO.CFG      or one voter's configuration. The observer takes its timeouts, jute.maxbuffer, sslQuorum, ssl.quorum.*,
               skipACL, enforce.auth.*, sessionRequireClientSASLAuth and super's digest, but not its dataDir.
               It also takes secureClientPort and ssl.* if the voter has no plain port. Passwords from Java's options
               or a JAAS file must be given again
  --host       the address to listen on (default: localhost). Before you let other machines in with 0.0.0.0, give the
               observer the logins that the ensemble demands, because the voters do not check the observer's clients
  --data-dir   a directory that no other server has used (default: ./data)
  --new        start empty, as for another ensemble; the old data moves to former-* in the data directory
  --my-id N    the observer's id, 1 to 254, which no other server has; by default derived from host and directory
  FLAGS        those of `zkstore serve` (--help, --help-all). If port 8080 is taken, the web UI gets the next free port

examples:
  zkstore observe zk1:2888,zk2:2888,zk3:2888 --client-port 2182 --data-dir observed
  zkstore observe /etc/zookeeper/conf/zoo.cfg --client-port 2182 --data-dir observed
"""


def main(arguments: list[str]) -> int:
    """Run the observer. The exit codes are those of `zkstore serve`."""
    if not arguments or arguments[0] in ("-h", "--help"):
        print(_USAGE.rstrip())
        return 0 if arguments else 2
    if HELP_ALL in arguments:
        return serve.main([HELP_ALL], command="observe", usage=_ARGUMENTS)
    target, *flags = arguments
    if target.startswith("-"):
        print(f"{_USAGE.splitlines()[0]}; see --help", file=sys.stderr)
        name = target.partition("=")[0]
        is_known = name in (_NEW, "--host", "--port") or name.removeprefix("--").replace("-", "_") in settings.BY_NAME
        if is_known:
            advice = f"name the servers before {name}: zk1:2888,zk2:2888, or a zoo.cfg"
        else:
            advice = f"there is no option {name}"
        print(f"zkstore observe: {advice}", file=sys.stderr)
        return 2
    try:
        if _is_file(target):
            derived = observing.flags_from_file(Path(target))
        else:
            more_servers = list(takewhile(lambda each: not each.startswith("-") and not _is_file(each), flags))
            derived = ["--observe", ",".join([target, *more_servers])]
            flags = flags[len(more_servers) :]
    except ConfigError as error:
        print(f"zkstore observe: {error}", file=sys.stderr)
        return 2
    names_http_port = any(flag.startswith("--admin-port") for flag in flags) or "ZKSTORE_ADMIN_PORT" in os.environ
    return serve.main(
        [*derived, *(flag for flag in flags if flag != _NEW)],
        partial(observing.prepare, is_new=_NEW in flags, names_http_port=names_http_port),
        command="observe",
        usage=_ARGUMENTS,
        stays_local=True,
    )


def _is_file(target: str) -> bool:
    """Return whether the argument means a file, even a missing one such as `zoo.cfg`, rather than servers."""
    return (
        Path(target).is_file() or os.sep in target or re.search(r"\.(cfg|conf|properties|toml)\b", target) is not None
    )
