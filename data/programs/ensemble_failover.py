"""A test keeps a lock and a count while the leader crashes."""

from zkstore.client import connect_blocking
from zkstore.testing.servers import Ensemble

with Ensemble(3) as ensemble, connect_blocking(ensemble.address, timeout_ms=30_000) as client:
    invoices = client.counter("/invoices")
    with client.lock("/billing") as held:
        print("before:", invoices.add(1))
        leader = ensemble.leader()
        leader.crash()
        print("after:", invoices.add(1), "lost:", held.is_lost)
    leader.start()
    with connect_blocking(leader.address) as reader:
        print("on the restarted server:", reader.counter("/invoices").get())
