"""The file `myid` in the data directory, which holds the id of the server that the directory belongs to."""

from pathlib import Path
from typing import Final

from zkstore.common import decoding
from zkstore.consensus.membership import SERVER_ID_MAX
from zkstore.errors import ConfigError
from zkstore.server.config.value_cleanup import clean_value

MY_ID_FILE: Final = "myid"

_HOW_TO_SET_ID: Final = "write it into that file, or give --my-id (ZKSTORE_MY_ID, ZOO_MY_ID)"


def my_id_file(data_dir: Path) -> Path:
    """Return the path of the file `myid`."""
    return data_dir / MY_ID_FILE


def find_server_id(data_dir: Path, given_id: int | None, label: str) -> int:
    """Return this server's id, from a setting or from the file `myid`. If both have one, they must agree.

    Raises:
        ConfigError: neither has an id, the file is invalid, or the ids differ. `label` names the setting in messages.
    """
    path = my_id_file(data_dir)
    try:
        text = decoding.read(path)
    except FileNotFoundError:
        if given_id is None:
            raise ConfigError(
                f"{path}: no such file, so this server does not know which of the ensemble's servers it is; "
                f"{_HOW_TO_SET_ID}: the N of its own server.N line"
            ) from None
        return given_id
    except OSError as error:
        is_denied = isinstance(error, PermissionError)
        advice = "make it readable for this user" if is_denied else "put this server's number there as text"
        raise ConfigError(f"{path}: cannot be read ({error.strerror}); {advice}") from None

    first_line = next(filter(None, map(str.strip, decoding.lines(text))), "")  # Later lines are ignored.
    text = clean_value(first_line, may_have_comment=True).value
    is_short_number = text.isascii() and text.isdecimal() and len(text) <= len(str(SERVER_ID_MAX))
    if not is_short_number or int(text) > SERVER_ID_MAX:
        raise ConfigError(f"{path}: {text[:40]!r} is not a server's number; write one from 1 to {SERVER_ID_MAX}")
    if given_id is not None and given_id != int(text):
        raise ConfigError(
            f"{label}={given_id}: {path} says that this data belongs to server {int(text)}; a server must not use "
            "another one's data. Give each its own data directory, or correct one of the two numbers"
        )
    return int(text)
