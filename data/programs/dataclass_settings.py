"""An operator edits a dataclass setting by hand, and the program then updates it."""

from dataclasses import dataclass, field, replace

from zkstore.client import InvalidSettingError, connect_blocking
from zkstore.testing.servers import Server


@dataclass
class Backend:
    host: str
    weight: float = 1.0


@dataclass
class Pool:
    size: int = 4
    backends: list[Backend] = field(default_factory=list)


def grow(old):
    return Pool(old.size + 1, [replace(each, weight=each.weight * 2) for each in old.backends])


EDITS = {
    "partial": b'{"size": 8}\n',
    "python": b"{'backends': [{'host': 'a', 'weight': 2}]}",
    "comment": b'{"size": 2, "backends": [], "comment": "ask Ann"}',
    "inner comment": b'{"size": 2, "backends": [{"host": "a", "weight": 1, "note": "old"}, {"host": "b"}]}',
    "misspelt": b'{"sise": 8}',
    "quoted": b'{"size": "8"}',
    "cut off": b'{"size": ',
}
with Server() as server, connect_blocking(server.address) as client:
    pool = client.setting("/pool", Pool, default=Pool()).open()
    pool.set(Pool(backends=[Backend("a")]))
    for name, text in EDITS.items():
        client.set("/pool", text)
        pool.sync()
        print(f"{name} reads:", pool.value, "valid" if pool.error is None else "invalid")
        try:
            pool.update(grow)
            print(f"{name} stores:", client.get("/pool")[0])
        except InvalidSettingError:
            print(f"{name} is refused")
