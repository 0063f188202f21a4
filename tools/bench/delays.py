"""Gives running servers a slow disk and distant peers, without privileges and without a restart, so Java stays warm.

A preloaded library (`delays.c`) delays each sync, and redirects new connections to chosen ports. Those reach a relay in
this process, which holds all bytes for half a round trip. It has no limit of bandwidth, and loses nothing.
"""

import json
import select
import shutil
import socket
import struct
import subprocess
import threading
import time
from collections import deque
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from tools.harness.load import RECEIVE_BYTES, Address
from tools.harness.servers.under_test import ServerUnderTest, ServerUnderTestError
from zkstore.testing.ports import free_ports

_SYNC_US = struct.Struct("=I")
_RELAY_PORT = struct.Struct("=H")


class Delays:
    """The delays of all servers that were started with `preloaded`. There are none until `set`."""

    def __init__(self, folder: Path) -> None:
        """Build the library in `folder`. Raise ServerUnderTestError if that fails."""
        self._library, self._shared = folder.resolve() / "delays.so", folder.resolve() / "delays"
        self._one_way_s = 0.0
        self._listeners: list[socket.socket] = []
        self._shared.write_bytes(bytes(_SYNC_US.size + (_RELAY_PORT.size << 16)))
        if shutil.which("cc") is None:
            raise ServerUnderTestError("delays need a C compiler; install one, on Debian with `apt install gcc`")
        source, name = Path(__file__).with_suffix(".c"), json.dumps(str(self._shared), ensure_ascii=False)
        command = ["cc", "-O1", "-shared", "-fPIC", f"-DSHARED_FILE={name}", "-o", str(self._library), str(source)]
        done = subprocess.run([*command, "-ldl"], capture_output=True, text=True, check=False)
        if done.returncode:
            raise ServerUnderTestError(f"cc cannot build {source}: {done.stderr.strip()}")

    @property
    def environment(self) -> dict[str, str]:
        """The variables that load the library into a process."""
        return {"LD_PRELOAD": str(self._library)}

    def preloaded(self, program: ServerUnderTest) -> ServerUnderTest:
        """Return the program with the library."""
        return replace(program, environment={**program.environment, **self.environment})

    def set(self, round_trip_ms: float, sync_ms: float) -> None:
        """Add this much to each round trip through the relay, and to each sync."""
        self._one_way_s = round_trip_ms / 2000
        self._write(0, _SYNC_US.pack(round(sync_ms * 1000)))

    def relay(self, address: Address) -> None:
        """Lead the servers' new connections to this address through the relay."""
        (port,) = free_ports(1)
        self._listeners.append(socket.create_server((address[0], port)))
        threading.Thread(target=self._accept, args=(self._listeners[-1], address), daemon=True).start()
        self._write(_SYNC_US.size + _RELAY_PORT.size * address[1], _RELAY_PORT.pack(port))

    def close(self) -> None:
        """Stop listening. The relayed connections end with their servers."""
        for listener in self._listeners:
            listener.shutdown(socket.SHUT_RDWR)
            listener.close()

    def _write(self, offset: int, data: bytes) -> None:
        with self._shared.open("r+b") as file:
            file.seek(offset)
            file.write(data)

    def _accept(self, listener: socket.socket, address: Address) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=(listener.accept()[0], address), daemon=True).start()

    def _serve(self, caller: socket.socket, address: Address) -> None:
        with suppress(OSError), caller, socket.create_connection(address) as called:
            back = threading.Thread(target=self._pass_on, args=(called, caller), daemon=True)
            back.start()
            self._pass_on(caller, called)
            back.join()

    def _pass_on(self, source: socket.socket, target: socket.socket) -> None:
        held: deque[tuple[float, bytes]] = deque()
        readable, buffer = [source], memoryview(bytearray(RECEIVE_BYTES))
        with suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while readable or held:
                wait_s = max(0.0, held[0][0] - time.monotonic()) if held else None
                if select.select(readable, [], [], wait_s)[0]:  # Unlike poll, it can wait for less than 1 ms.
                    if size := source.recv_into(buffer):
                        held.append((time.monotonic() + self._one_way_s, bytes(buffer[:size])))
                    else:
                        readable.clear()
                while held and held[0][0] <= time.monotonic():
                    target.sendall(held.popleft()[1])
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)
