"""A temporary chroot on the user's own running servers, which a test can use in place of a new, empty server."""

import uuid
from collections.abc import Iterable
from contextlib import suppress
from typing import Self

from zkstore.client import connect_blocking, connect_string
from zkstore.errors import NoNodeError


class Chroot:
    """A temporary znode `/zkstore-test-ID` on running servers, for use as a test's path prefix (chroot).

    The end of the `with` block deletes the znode and everything below it.

        with Chroot("zk1,zk2,zk3") as chroot, Proxy(chroot) as proxy:
            place_order(proxy.address)

    If you pass the Chroot to a `Proxy`, the proxy reports paths relative to this znode, and rejects writes outside its
    subtree. `auth` lists the logins to use, as in `connect`. Entering and leaving the block can raise the same errors
    as a client, such as ConnectionLossError.

    Attributes:
        address: the connection string for clients, which ends with the chroot.
    """

    def __init__(self, servers: str, *, auth: Iterable[tuple[str, bytes | None]] = ()) -> None:
        self._servers = servers
        self._auth = list(auth)
        self._path = f"/zkstore-test-{uuid.uuid4().hex[:12]}"
        parsed = connect_string.parse(servers)
        self.address = str(parsed._replace(chroot=parsed.chroot + self._path))

    def __enter__(self) -> Self:
        with connect_blocking(self._servers, auth=self._auth) as client:
            client.create(self._path)
        return self

    def __exit__(self, *_: object) -> None:
        with connect_blocking(self._servers, auth=self._auth) as client, suppress(NoNodeError):
            client.delete(self._path, recursive=True)

    def child(self) -> Chroot:
        """Create a temporary subtree inside this Chroot.

        The subtree is deleted with this Chroot, even if the process that used the subtree was killed.
        """
        return Chroot(self.address, auth=self._auth).__enter__()
