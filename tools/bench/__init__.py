"""Benchmarks. Start with `benchmark`, which compares zkstore with Apache ZooKeeper or with an earlier release.

benchmark           the command line of the main benchmark
measures/           what it measures, on one server and on three
workloads/          scripts that outline the requests of real programs
delays              gives running servers a slow disk and distant peers
request_path        the CPU time of a request in the replica alone, for tuning
fanout              how long a watch event takes to reach many clients
http_benchmark      the storage API against Consul and etcd, and with a login, TLS or waiters
client_benchmark    zkstore's client against kazoo, or against an earlier release
programs            runs ordinary client programs on this code or a release, each under `program_probe`
mirror_benchmark    the client's mirror against kazoo's and Curator's TreeCache
folder_followers    for mirror_benchmark: from a txn to the synced files of `zkstore follow`, and a push's trial

The load generator is in `workloads/`, and `load_command` is its command line.
"""
