"""The client-facing half of the state machine: it parses requests and sends replies.

requests              the entry point for a client's bytes
handshake             the ConnectRequest, four-letter words and mandatory login
sessions              creates and resumes sessions
pending_connections   holds connecting clients during a leader election
authentication        auth packets, SASL and certificates
reads                 the requests that do not change the tree
descendants           counts a subtree
restored_watches      serves setWatches, after a client has reconnected
replies               keeps replies in request order
events                decides which clients receive a watch event
eager_acl_check       rejects forbidden writes before they reach the leader
frozen_reads          long reads that see the tree at one moment; `long_replies` sends their replies
blocking_reads        reads that take a while, and block their connection
"""
