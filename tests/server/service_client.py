"""A small client of a server in this process."""

import struct

import trio

from tools.harness.raw_client import Reply


class Client:
    """One connection with a session."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self._stream = stream
        self._received = b""

    async def frame(self) -> bytes:
        while len(self._received) < 4 or len(self._received) < 4 + struct.unpack_from(">i", self._received)[0]:
            data = await self._stream.receive_some(65536)
            if not data:
                raise EOFError
            self._received += data
        end = 4 + struct.unpack_from(">i", self._received)[0]
        frame, self._received = self._received[4:end], self._received[end:]
        return frame

    async def say(self, sent: bytes) -> None:
        await self._stream.send_all(sent)

    async def close(self) -> None:
        await self._stream.aclose()

    async def ask(self, sent: bytes) -> Reply:
        await self.say(sent)
        frame = await self.frame()
        return Reply(*struct.unpack_from(">iqi", frame), frame[16:])
