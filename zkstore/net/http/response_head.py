"""Writes the head of a response, which also says where the response ends.

Source: RFC 9112, 4 and 6.3.
"""

from email.utils import formatdate
from functools import lru_cache
from http import HTTPStatus
from typing import Final

from zkstore.net.http import guard
from zkstore.net.http.messages import Response

WITHOUT_CONTENT: Final = (204, 304)


def encode(response: Response, now_s: int, *, is_chunked: bool, is_last: bool) -> bytes:
    """Return a response's head. Raises ValueError if a header has a line end, or anything else but printable ASCII."""
    headers = response.headers
    head = _common_lines(response.status, response.content_type, now_s, *headers)
    for name, value in headers.items():
        if not value.isprintable():
            raise ValueError(f"the header {name} has a control character")
        head += f"{name}: {value}\r\n"
    if is_chunked:
        head += "Transfer-Encoding: chunked\r\n"
    elif isinstance(response.content, bytes) and response.status not in WITHOUT_CONTENT:
        head += f"Content-Length: {len(response.content)}\r\n"
    return (head + ("Connection: close\r\n\r\n" if is_last else "\r\n")).encode("ascii")


@lru_cache(maxsize=32)
def _common_lines(status: int, content_type: str, now_s: int, *own_names: str) -> str:
    """Return the status line, and the headers that a response gets unless it has its own of that name."""
    headers = {"Date": formatdate(now_s, usegmt=True), "Content-Type": content_type}
    headers |= guard.security_headers(content_type)
    if status in WITHOUT_CONTENT:  # A cache would apply the headers of a 304 to the content that it has.
        del headers["Content-Type"]
    lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items() if name not in own_names)
    return f"HTTP/1.1 {status} {HTTPStatus(status).phrase}\r\n{lines}"
