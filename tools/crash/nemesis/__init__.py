"""The nemesis: real server processes on real disks, under recorded clients, and faults that a seed chooses.

    case             what to run, and what came of it
    network          the servers' network namespaces, in which packets can be lost
    disk             disks that get full, lose their power, are slow, or are damaged
    sandbox          network and disks of a run, as far as this machine has them
    reconfig_client  the client that changes the members
    fault_injection  carries out a plan of faults
    timeline         recovery, outages and throughput, drawn from the recording
    run              one whole run, whose data is kept where something was wrong
    rolling_upgrade  a run in which servers of one release are replaced by those of another, and back
    parallel_runs    runs side by side, for `tools/crash_test.py`
    report           the text, figures and picture of some runs

It covers what the simulator cannot: processes that die between two instructions, the system's own network and clocks,
and LMDB's files as a kill or a power cut leaves them.
"""
