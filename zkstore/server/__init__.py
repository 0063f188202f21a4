"""The running server: wires the pure core to sockets, disk and clocks, and starts and stops it all.

Start with `service`, then read `host.host`, which takes a write to the disk and back.

    process, service   signals; startup, main loop and shutdown
    assembly           builds a service from recovered data, and attaches history and `apache_service` to it
    config/            settings from files, flags and environment variables
    host/              drives the replicated state machine: recovery, ticks, log writes, checkpoints
    cluster/           connections to the other servers, zkstore's or Apache's
    takeover/          replaces a running Apache ensemble without downtime
    client_ports       the listening sockets for clients
    access/            authentication of clients, peers and the owner; `http_rights` authorises HTTP callers
    history/, audit/   history requests; the audit log, to which `http_logins` and `http_audit` add HTTP calls
    view, stats        what a server reports about itself; `metrics/` turns that into metrics
    health/, load/     what is wrong, and who causes load; `reports/` gathers that from all members
    commands/          an operator's orders over HTTP: moving the leader and the clients, limits and scrubs
    runtime/           the operating system: memory and descriptor limits, logging, systemd
"""
