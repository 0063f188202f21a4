"""Request bodies and responses reserve memory, and release it."""

from dataclasses import dataclass

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.net.http.conftest import Dial
from zkstore.net.http.messages import Request, Response

pytestmark = [pytest.mark.trio, pytest.mark.usefixtures("autojump_clock")]


@dataclass
class FakeLender:
    left_bytes: int = 1_000_000

    def reserve_for_http(self, size: int) -> bool:
        if size > self.left_bytes:
            return False
        self.left_bytes -= size
        return True

    def release_for_http(self, size: int) -> None:
        self.left_bytes += size


async def answer(request: Request) -> Response:
    await request.read()
    return Response(content=bytes(int(request.query.get("bytes", "0"))))


def put(length: int, sent: int) -> bytes:
    return b"PUT / HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%b" % (length, bytes(sent))


async def test_a_body_that_does_not_fit_beside_another_is_refused_and_a_small_one_is_not(dial: Dial) -> None:
    purse = FakeLender()
    slow, large, small, later = (dial(answer, 1 << 20, purse) for _ in range(4))
    await slow.say(put(200_000, 124_000))
    await wait_all_tasks_blocked()
    refusal = await large.ask(put(100_000, 100_000))
    assert refusal.startswith(b"HTTP/1.1 503") and b"no memory for this request" in refusal
    assert (await small.ask(put(5_000, 5_000))).startswith(b"HTTP/1.1 200")
    await trio.aclose_forcefully(slow.stream)
    await wait_all_tasks_blocked()
    assert (await later.ask(put(100_000, 100_000))).startswith(b"HTTP/1.1 200")
    assert purse == FakeLender()


@pytest.mark.parametrize(("length", "status"), [(400_000, b"200"), (600_000, b"503")])
async def test_a_response_reserves_memory_until_it_is_sent(dial: Dial, length: int, status: bytes) -> None:
    purse = FakeLender()
    heard = await dial(answer, 0, purse).ask(
        b"GET /?bytes=%d HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n" % length
    )
    assert heard.split()[1] == status
    assert purse == FakeLender()
