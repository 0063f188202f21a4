"""A server's connections to the other servers. This package implements `host.peers.Peers`.

ensemble_peers   the other members of a zkstore ensemble
peer_addresses   applies membership changes to the links; `dynamic_config` writes them to zoo.cfg
apache_peers     the leader of an observed Apache ZooKeeper ensemble; `leader_search` finds it
"""
