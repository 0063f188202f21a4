"""The nemesis: injects seeded faults into real server processes on real disks, while clients record their history.

    case             the parameters and the result of a run
    network          network namespaces in which packets can be dropped
    disk             disks that fill up, lose power, slow down or get corrupted
    sandbox          sets up the network and disks of a run, as far as this machine allows
    reconfig_client  the client that changes the membership
    fault_injection  executes a plan of faults
    timeline         computes recovery times, outages and throughput from the history
    run              one whole run, whose data is kept if it fails
    rolling_upgrade  a run that upgrades and downgrades the servers one by one
    parallel_runs    parallel runs, for `python -m tools test-crashes`
    report           the text, JSON and SVG reports

It covers what the simulator cannot: processes that die between any two instructions, the operating system's network and
clocks, and LMDB's files as a kill or a power cut leaves them.
"""
