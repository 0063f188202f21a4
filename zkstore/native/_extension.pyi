from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Protocol, TypeVar, type_check_only

_Socket = TypeVar("_Socket")
_Connection = TypeVar("_Connection")
_Forward = TypeVar("_Forward")

@type_check_only
class Extension(Protocol):
    """The extension's interface. It cannot name its arguments' types, because they belong to higher packages."""

    source_crc: int
    def bind(self, **names: object) -> None: ...
    def receive_all(
        self,
        events: Sequence[tuple[int, int]],
        sockets: Mapping[int, object],
        break_off: Callable[[Any, OSError], None],
        /,
    ) -> tuple[dict[Any, bytes], list[tuple[int, int]]]: ...
    def serve_all(
        self,
        replica: object,
        arrivals: Iterable[tuple[_Connection, bytes]],
        receive: Callable[[_Connection, bytes], None],
        /,
    ) -> None: ...
    def take_forwards(
        self,
        replica: object,
        leading: object,
        link: int,
        server_id: int,
        forwards: tuple[_Forward, ...],
        take: Callable[[int, int, _Forward], None],
        /,
    ) -> None: ...
    def pack_txns(self, txns: Sequence[object], /) -> bytes | None: ...
    def commit_all(self, replica: object, commits: object, proposals: Sequence[object], first_zxid: int, /) -> None: ...
    def sum_up(
        self, touched: Mapping[bytes, bytes | None], records: Mapping[bytes, bytes], dirty: dict[bytes, bytes | None], /
    ) -> int: ...
    def send_all(self, connections: Iterable[_Connection], sockets: dict[_Connection, _Socket], /) -> list[_Socket]: ...
