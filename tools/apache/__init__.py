"""Tests that run zkstore together with Apache ZooKeeper. Start with `differential`.

differential/  sends the same random requests to both servers, and compares the replies
observer/      `zkstore observe` follows an Apache ensemble through faults
takeover/      zkstore takes over from an Apache ensemble under load and faults

In each folder, `cli` is the command line. They need Debian's `zookeeper` package.
"""
