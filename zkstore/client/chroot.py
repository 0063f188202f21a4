"""Converts between the user's paths (str, relative to the chroot) and the server's (bytes, with the chroot)."""

from typing import NamedTuple

from zkstore.client import arguments
from zkstore.errors import BadArgumentsError
from zkstore.model import paths


class Chroot(NamedTuple):
    """The path prefix that is hidden from the user: an absolute path, or "" for no chroot."""

    prefix: str

    def to_server(self, path: str, *, is_beginning: bool = False) -> bytes:
        """Return the server's path for `path`. With `is_beginning`, `path` may be just a prefix of a path.

        Raises BadArgumentsError for an invalid path, because a server would answer a read of it with a mere NoNode.
        """
        if type(path) is not str:
            arguments.check_path(path)
        try:
            encoded = path.encode()
            if not is_beginning:
                paths.check(encoded)
            elif not path.startswith("/"):
                raise BadArgumentsError(path)
            if not self.prefix:
                return encoded
            return self.prefix.encode() + (b"" if path == "/" else encoded)
        except BadArgumentsError, UnicodeEncodeError:  # A path made from a file name may contain lone surrogates.
            flaw = paths.invalid_reason(path.encode("utf-8", "surrogatepass"))
            raise BadArgumentsError(path, reason=f"{flaw}. A path looks like /app/config") from None

    def to_user(self, path: bytes) -> str:
        """Return the user's path for a server path. A path outside the chroot is returned unchanged."""
        text = path.decode("utf-8", "replace")
        if text == self.prefix:
            return "/"
        if self.prefix and text.startswith(self.prefix + "/"):
            return text[len(self.prefix) :]
        return text

    def contains(self, path: bytes) -> bool:
        """Return whether a server path is the chroot or below it."""
        return (path + b"/").startswith(self.prefix.encode() + b"/")
