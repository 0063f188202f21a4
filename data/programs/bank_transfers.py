"""Threads move money between accounts with versioned transactions."""

from concurrent.futures import ThreadPoolExecutor

from zkstore.client import BadVersionError, NoNodeError, connect_blocking
from zkstore.testing.servers import Server


def transfer(amount):
    while True:
        ann, ann_stat = client.get("/ann")
        bob, bob_stat = client.get("/bob")
        try:
            with client.transaction() as both:
                both.set("/ann", b"%d" % (int(ann) - amount), version=ann_stat.version)
                both.set("/bob", b"%d" % (int(bob) + amount), version=bob_stat.version)
                both.create("/ledger/entry-", b"%d" % amount, sequential=True)
            return both.results[2]
        except BadVersionError:
            continue


with Server() as server, connect_blocking(server.address + "/bank") as client:
    client.ensure_path("/ledger")
    client.create("/ann", b"1000")
    client.create("/bob", b"0")
    with ThreadPoolExecutor(3) as pool:
        print("last entry:", max(pool.map(transfer, range(30))))
    print("balances:", client.get("/ann")[0], client.get("/bob")[0])
    print("ledger:", sum(int(data) for data, _ in client.children_with_data("/ledger").values()))
    try:
        client.transaction().set("/ann", b"0").set("/nobody", b"565").commit()
    except NoNodeError as error:
        print("refused:", error.path, client.get("/ann")[0])
