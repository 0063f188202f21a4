"""Says what is wrong now (faults), and what will fail later (warnings).

`facts` defines what a server reports about its health, and `own_facts` collects those facts for this server.
`server.reports.health_reports` gathers the facts of all members. `judgement` turns any set of facts into faults, for
`zkstore status`, `/readyz`, the metrics and the web UI. `stopping` then decides whether a server may stop.

`warnings` decides what to warn of. `large_znodes`, `backups`, `disks` and `scrubs` gather what it needs.
"""
