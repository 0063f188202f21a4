"""Makes the paths between servers long or narrow, also for the connections that are already open.

Many kernels lack netem. So the servers' routes to each other lead into TUN devices, and a thread here passes each
packet on when it is due.
"""

import fcntl
import os
import select
import struct
import threading
import time
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from typing import Final

from tools.crash.nemesis.disk import run_command
from tools.crash.nemesis.network import Namespaces

TUN: Final = "/dev/net/tun"

_TUNSETIFF: Final = 0x400454CA
_IFF_TUN_NO_PI: Final = 0x1001
_PACKET_BYTES_MAX: Final = 2048
_POLL_S: Final = 0.05


@contextmanager
def slowed(network: Namespaces, server_id: int, others: Sequence[int], delay_s: float, byte_s: float) -> Iterator[None]:
    """Delay each packet between a server and the others, in both directions, and let each byte take `byte_s`."""
    with ExitStack() as stack:
        far_ends: dict[int, int] = {}
        for other in others:
            here, there = _device(stack, network, server_id, other), _device(stack, network, other, server_id)
            far_ends |= {here: there, there: here}
        is_over = threading.Event()
        relay = threading.Thread(target=_relay, args=(far_ends, delay_s, byte_s, is_over))
        relay.start()
        stack.callback(relay.join)
        stack.callback(is_over.set)
        yield


def _device(stack: ExitStack, network: Namespaces, sender: int, receiver: int) -> int:
    """Route a server's packets for another one to a descriptor. Closing that removes the device and its route."""
    name, inside = f"zkt{os.getpid() % 1_000_000}-{sender}{receiver}", (*network.prefix(sender), "ip")
    descriptor = os.open(TUN, os.O_RDWR)
    stack.callback(os.close, descriptor)
    fcntl.ioctl(descriptor, _TUNSETIFF, struct.pack("16sH22x", name.encode(), _IFF_TUN_NO_PI))
    run_command("ip", "link", "set", name, "netns", network.name(sender))
    run_command(*inside, "link", "set", name, "up")
    run_command(*inside, "route", "add", network.address(receiver), "dev", name, "src", network.address(sender))
    return descriptor


def _relay(far_ends: dict[int, int], delay_s: float, byte_s: float, is_over: threading.Event) -> None:
    queues: dict[int, deque[tuple[float, bytes]]] = {each: deque() for each in far_ends}
    while not is_over.is_set():
        due_s = min((queue[0][0] for queue in queues.values() if queue), default=time.monotonic() + _POLL_S)
        for descriptor in select.select(list(far_ends), [], [], min(_POLL_S, max(0.0, due_s - time.monotonic())))[0]:
            packet, queue = os.read(descriptor, _PACKET_BYTES_MAX), queues[far_ends[descriptor]]
            after_s = max(time.monotonic() + delay_s, queue[-1][0] if queue else 0)
            queue.append((after_s + len(packet) * byte_s, packet))
        for descriptor, queue in queues.items():
            while queue and queue[0][0] <= time.monotonic():
                with suppress(OSError):
                    os.write(descriptor, queue.popleft()[1])
