"""A table of a thousand routes is updated, before and after a script has added a key to each."""

import json

from pydantic import BaseModel

from zkstore.client import connect_blocking
from zkstore.testing.servers import Server


class Route(BaseModel):
    name: str
    hosts: list[str]
    weight: int = 1


class Table(BaseModel):
    routes: list[Route] = []


def favour_first(old):
    new = old.model_copy(deep=True)
    new.routes[0].weight += 1
    return new


with Server() as server, connect_blocking(server.address, timeout_ms=40_000) as client:
    table = client.setting("/routes", Table, default=Table()).open()
    table.set(Table(routes=[Route(name=f"route-{number}", hosts=["a", "b"]) for number in range(1000)]))
    for _ in range(2):
        table.update(favour_first)
    stored = json.loads(client.get("/routes")[0])
    for route in stored["routes"]:
        route["owner"] = "ops"
    client.set("/routes", json.dumps(stored).encode())
    for _ in range(2):
        table.update(favour_first)
    print(table.value.routes[0])
    print("owners kept:", client.get("/routes")[0].count(b"owner"))
