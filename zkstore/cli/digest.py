"""`zkstore digest`: prints the digest of a user and password, for `superDigest` and for ACLs."""

import getpass
import os
import sys
from pathlib import Path
from typing import Final

from zkstore.cli.common import terminal
from zkstore.cli.common.parsing import Parser
from zkstore.common import decoding
from zkstore.errors import ZkStoreError
from zkstore.model.acl import DIGEST_ALGORITHM, digest_id
from zkstore.server.config import precedence, validation

_ALGORITHM: Final = "digest_algorithm"
_BYTES_MAX: Final = 1 << 16
_EPILOG: Final = """\
On a terminal the command asks for the password. Otherwise it reads the password from standard input, as one line.
The algorithm must match the server's. Like the server, the command takes it from the flag, the environment or zoo.cfg.

examples:
  echo "DigestAuthenticationProvider.superDigest=$(zkstore digest super)" >> zoo.cfg
  zkstore shell setAcl /app "digest:$(zkstore digest alice < alice.password):cdrwa"

`zkstore manual security` shows all steps.
"""


def main(arguments: list[str]) -> int:
    """Run the command. The exit code is 1 if the password or the algorithm is unusable."""
    parser = Parser("digest", "Print the digest of a user's password, for superDigest or for an ACL.", epilog=_EPILOG)
    parser.add_argument("user", metavar="USER", help="the user's name, such as super")
    parser.add_argument("--digest-algorithm", metavar="NAME", help="SHA1 (default), SHA-256, SHA3-256 and others")
    parser.add_argument("--config", type=Path, metavar="FILE", help="the server's zoo.cfg, to take the algorithm from")
    options = parser.parse(arguments)
    if not options.user or ":" in options.user or not decoding.is_valid(options.user):
        parser.error("USER is a name without a colon; type the password when asked, or pipe it in")
    try:
        algorithm = algorithm_of(options.config, options.digest_algorithm)
        password = _prompt_password(options.user) if sys.stdin.isatty() else _read_password()
        if not password:
            raise ZkStoreError("the password is empty; type one on a terminal, or pipe one in")
        if not decoding.is_valid(password):
            raise ZkStoreError("the password is not UTF-8 text")
    except ZkStoreError as error:
        terminal.print_error(f"zkstore digest: {error}")
        return 1
    terminal.print_text(digest_id(f"{options.user}:{password}".encode(), algorithm))
    return 0


def algorithm_of(config: Path | None, flag: str | None) -> str:
    """Return the configured algorithm. Other settings are not validated: they may be meant for another machine."""
    gathered = precedence.gather(config, {} if flag is None else {_ALGORITHM: flag}, os.environ)
    stated = [
        given for source in gathered.sources for given in source.given if validation.field_of(given) == _ALGORITHM
    ]
    # The last value has the highest precedence.
    return validation.parse_values({_ALGORITHM: stated[-1]}, [])[_ALGORITHM] if stated else DIGEST_ALGORITHM


def _prompt_password(user: str) -> str:
    try:
        password = getpass.getpass(f"Password for {terminal.on_a_line(user, sys.stderr)}: ")
        if password and getpass.getpass("Repeat the password: ") != password:
            raise ZkStoreError("the two passwords differ; try again")
    except EOFError:
        return ""
    except UnicodeDecodeError:
        raise ZkStoreError("the password is not UTF-8 text") from None
    return password


def _read_password() -> str:
    content = sys.stdin.buffer.read(_BYTES_MAX + 1)
    password = decoding.decode(content, "standard input").rstrip("\r\n")
    if len(content) > _BYTES_MAX or "\n" in password:
        raise ZkStoreError("standard input holds more than a password; give the password alone, as one line")
    return password
