"""Real servers that run in a test's own process, and can be crashed, partitioned and restarted.

    from kazoo.client import KazooClient
    from zkstore.testing.servers import Ensemble, Server

    with Server() as server:                    # or the pytest fixture `zk_server`
        client = KazooClient(server.address)    # any client: kazoo, zkstore.client, the C library ...
        server.crash(); server.restart()        # like kill -9, followed by recovery
        server.expire(client.client_id[0])      # expire a session without waiting for its timeout

    with Ensemble(3) as ensemble:               # or the pytest fixture `zk_ensemble`
        ensemble.leader().crash()
        ensemble.partition([1], [2, 3])

Each server runs in its own thread. Every method may be called from any other thread, and blocks until it is done. From
trio, call the slow ones through `trio.to_thread.run_sync`. The servers log to the loggers below "zkstore".
"""

from zkstore.testing.servers.ensemble import Ensemble
from zkstore.testing.servers.server import Server, ServerFailedError

__all__ = ["Ensemble", "Server", "ServerFailedError"]
