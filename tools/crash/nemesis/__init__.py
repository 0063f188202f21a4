"""The nemesis: the one runner of fault tests on real servers. Start with `runner`, and then read a load.

    case             the parameters and the result of a run
    runner           starts the servers, injects faults, and has a load work and check
    parallel_runs    runs in processes of their own
    history_load     the recording clients; the loads `history` and `crashes`
    rolling_upgrade  the load `upgrades`; the load `recipes` is in `torture`
    fault_injection  executes the faults of the table in `harness.real_runs.faults`
    program_server   a server of Apache or of this checkout
    network          network namespaces in which packets can be dropped
    disk             disks that fill up, lose power, slow down or get corrupted
    sandbox          sets up the network and disks of a run, as far as this machine allows
    reconfig_client  the client that changes the membership
    timeline         computes recovery times, outages and throughput from the history
    report           the text, JSON and SVG reports

It covers what the simulator cannot: processes that die between any two instructions, the operating system's network and
clocks, and LMDB's files as a kill or a power cut leaves them.
"""
