"""Prints ClickHouse Keeper's tree as JSON lines for `zkstore import`, with the counters of sequential znodes.

Stop all ClickHouse servers first. `zkstore manual clickhouse` has the steps.
"""

import argparse
import json
import sys
from base64 import b64encode
from collections.abc import Iterator, Sequence
from pathlib import Path

from zkstore.client import OPEN_ACL, BlockingClient, connect_blocking
from zkstore.errors import ZkStoreError
from zkstore.model.stat import Stat, wrap32


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("keeper", metavar="HOST:PORT", help="a server of Keeper's")
    parser.add_argument("--identity-file", type=Path, metavar="FILE", help="has ClickHouse's identity, user:password")
    options = parser.parse_args(arguments)
    try:
        auth = [("digest", options.identity_file.read_bytes().rstrip(b"\r\n"))] if options.identity_file else []
        with connect_blocking(options.keeper, auth=auth) as keeper:
            for line in _lines(keeper):
                print(json.dumps(line))
    except (OSError, ZkStoreError) as error:
        sys.exit(f"The copy is incomplete, so do not import it: {error}")


def _lines(keeper: BlockingClient) -> Iterator[dict[str, object]]:
    yield {"format": "zkstore tree", "version": 1, "zxid": "0x1"}
    yield _line(keeper, "/", *keeper.get("/"), counter=0)  # A read-only root would refuse the probe for its counter.
    paths = ["/" + name for name in keeper.children("/") if name not in ("keeper", "zookeeper")]
    for path in paths:
        data, stat = keeper.get(path)
        if stat.ephemeral_owner:
            sys.exit(
                f"A client may still write to Keeper: session {stat.ephemeral_owner:#x} owns {path}. Do not import this"
                " copy. Stop that client, wait until its session has expired, and copy again."
            )
        counter = _counter(keeper, path) if stat.cversion or stat.pzxid != stat.czxid else 0
        yield _line(keeper, path, data, stat, counter)
        if stat.num_children:
            paths += [f"{path}/{name}" for name in keeper.children(path)]


def _line(keeper: BlockingClient, path: str, data: bytes | None, stat: Stat, counter: int) -> dict[str, object]:
    cversion = wrap32(2 * counter - stat.num_children)  # zkstore derives the counter from this.
    return {
        "path": path,
        "data_base64": b64encode(data or b"").decode(),
        "acl": keeper.get_acl(path)[0] or OPEN_ACL,  # Keeper shows no ACL for an open znode.
        "stat": stat._replace(cversion=cversion)._asdict(),
    }


def _counter(keeper: BlockingClient, path: str) -> int:
    """Return a znode's next sequence number. Only the name of a new sequential child shows it."""
    probe = keeper.create(f"{path}/counter_", ephemeral=True, sequential=True)
    keeper.delete(probe)
    counter = int(probe.rpartition("_")[2])
    if not 0 <= counter < 2**31:
        sys.exit(f"The counter of {path} is {counter}, beyond zkstore's. The copy is incomplete; stay on Keeper.")
    return counter
