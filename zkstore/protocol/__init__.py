"""Encoding and decoding: jute for the client protocol, and msgpack for segments and messages between servers.

The package is pure. It has no sockets, and does not interpret the records.

For the client protocol, read `jute`, `opcodes`, `records`, `responses` and `multi`. `segment` is the unit of logging
and replication. `messages`, `field_checks` and `message_codec` define the protocol between servers.
"""
