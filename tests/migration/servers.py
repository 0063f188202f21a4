"""Looks at the servers of both sides from outside, without zkstore's commands."""

import re
import socket
from collections.abc import Iterable
from contextlib import suppress

from kazoo.client import KazooClient

from tests.migration.apache import CLIENT_PORT
from tests.provisioning.machines import Machine
from tests.waiting import DEADLINE_S, wait_until
from tools.harness.in_use.replay import SYSTEM, Znode
from zkstore.model.acl import Acl


def connect_string(machines: Iterable[Machine], port: int = CLIENT_PORT) -> str:
    return ",".join(f"{machine.address}:{port}" for machine in machines)


def field_of(machine: Machine, word: str, name: str, port: int = CLIENT_PORT) -> str:
    """Return one value from the reply to a four-letter word, or "" if there is none."""
    with suppress(ConnectionError), socket.create_connection((machine.address, port), DEADLINE_S) as connection:
        connection.sendall(word.encode())
        with connection.makefile() as reply:
            if found := re.search(rf"^{name}:?\s(.*)", reply.read(), re.MULTILINE):
                return found[1]
    return ""


def mode_of(machine: Machine, port: int = CLIENT_PORT) -> str:
    """Return a server's role, or "" if it serves no clients."""
    return field_of(machine, "srvr", "Mode", port)


def await_serving(*machines: Machine) -> None:
    wait_until(lambda: all(map(mode_of, machines)), lambda: {each.name: mode_of(each) for each in machines})


def state_of(machine: Machine, unit: str, name: str = "ActiveState") -> str:
    return machine.run(f"systemctl show --value -p {name} {unit}", "root").strip()


def read_tree(client: KazooClient) -> dict[str, Znode]:
    """Return all znodes but the root and the server's own."""
    client.sync("/")
    tree = {}
    level = [f"/{name}" for name in client.get_children("/") if f"/{name}" != SYSTEM]
    while level:
        replies = [(path, client.get_async(path), client.get_acls_async(path)) for path in level]
        level = []
        for path, data_reply, acl_reply in replies:
            data, stat = data_reply.get(timeout=DEADLINE_S)
            entries, _ = acl_reply.get(timeout=DEADLINE_S)
            acl = tuple(Acl(entry.perms, *entry.id) for entry in entries)
            tree[path] = Znode(data or b"", acl, stat.ephemeralOwner, stat.czxid, stat.mzxid)
            if stat.numChildren:
                level += [f"{path}/{name}" for name in client.get_children(path)]
    return tree
