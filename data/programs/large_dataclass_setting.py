"""An old and a new version of a program take turns to update a thousand tenants."""

import asyncio
from dataclasses import dataclass, replace

from zkstore.client import connect
from zkstore.testing.servers import Server


@dataclass(frozen=True)
class OldTenant:
    quota: int


@dataclass(frozen=True)
class NewTenant:
    quota: int
    region: str = "eu"


def raise_quotas(tenants):
    return {name: replace(tenant, quota=tenant.quota + 1) for name, tenant in tenants.items()}


async def main(address):
    async with (
        connect(address, timeout_ms=40_000) as client,
        client.setting("/tenants", dict[str, OldTenant], default={}) as old,
        client.setting("/tenants", dict[str, NewTenant], default={}) as new,
    ):
        await new.set({f"tenant-{number}": NewTenant(10 * number, "us") for number in range(1000)})
        for _ in range(3):
            await old.update(raise_quotas)
            await new.update(raise_quotas)
        print(len(new.value), new.value["tenant-7"])


with Server() as server:
    asyncio.run(main(server.address))
