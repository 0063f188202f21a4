"""Takes the memory and the descriptor of each HTTP waiter from the share of the client connections.

Nothing is set aside beforehand, so a server without waiters admits as many clients as its limits allow.
"""

from typing import Final

from zkstore import limits
from zkstore.net.clients.admission import Admission
from zkstore.replica.replica import Replica

_SPARE_FRAMES: Final = 10
"""Waiters leave memory for this many values of the largest size, which is enough to write one and to read it."""


class WaiterBudget:
    """The `waiter_pool.Budget` of a running server. `has_tls` says whether its HTTP port speaks TLS."""

    def __init__(self, replica: Replica, admission: Admission, *, has_tls: bool) -> None:
        self._replica = replica
        self._admission = admission
        self._place_bytes = limits.TLS_WAITER_BYTES if has_tls else limits.WAITER_BYTES
        self._reserved_bytes = 0

    def reserve(self) -> str | None:
        """Reserve what one more place needs. If that is not available, return the reason."""
        if not self._admission.has_spare_descriptor():
            return "this server has no descriptor for another waiting request (ulimit -n)"

        # Waiters that took all the memory could never get a long value. A small server spares as much as they take.
        memory = self._replica.memory
        spare_bytes = min(self._reserved_bytes, _SPARE_FRAMES * self._replica.frame_bytes_max)
        if not memory.reserve_for_http(self._place_bytes + spare_bytes):
            return "this server has no memory for another waiting request (zkstore.memoryBytesMax)"
        memory.release_for_http(spare_bytes)

        self._reserved_bytes += self._place_bytes
        self._admission.lent_descriptors += 1
        return None

    def release(self) -> None:
        """Release what one place has reserved."""
        self._replica.memory.release_for_http(self._place_bytes)
        self._reserved_bytes -= self._place_bytes
        self._admission.lent_descriptors -= 1
