"""Deterministic simulation: the production code on simulated clocks, disks and networks. A seed reproduces a run.

Start with `simulation`, which runs one case, and then read `world.world`.

simulate         the simulator's command line
simulation       runs one case, or a range of seeds
workers          spreads seeds over several processes
world/           the simulated machines, and the servers on them
recipes/         the real client and its recipes in that world
known_bugs/      known bugs, put back in to check that the simulator finds them
explore          the model checker's command line
exploration/     the model checker: every interleaving of a small consensus scenario
takeover_model/  the same for a takeover from an Apache ensemble

Fault plans, simulated clients and checkers are in `tools.harness`, because the crash tests use them too.

What runs as it ships, and what does not:

- The replica, Zab, the queue of disk writes, checkpoints, the timer for snapshots and their sending are real.
  Sockets, threads and clocks are simulated. TLS, HTTP and the admin commands are left out.
- At a start, the real code chooses a checkpoint or snapshot, replays the log, checks `clean` and `log-end`, and decides
  to serve, refuse, wait or set data aside. LMDB, the journal and the moving of files are left to `test-power-cuts` and
  `test-corruption`. A member's start without its `server.N` lines is never refused.
- The order of a tick and of a stop is real, and so is the decision to give way. Signals, memory limits, the scrub's
  schedule and the timers of the client port are left out.
- Dialling and the handshake between servers are real in the plans that need them. Certificates are left out, and so is
  the time for which a refused call is remembered.

Each seed chooses the faults, the members and their settings. In a quarter of the seeds, a server is also slow all
along: it is distant, has narrow links, stalls again and again, or is always late. The clients imitate real libraries
(`tools.harness.habits`). Some connect through a load balancer, reuse request numbers, abandon slow requests, or die
with their server.

In about one seed of seven, an operator acts at random instead (`world.starts`). The operator stops any set of servers,
wipes them, or puts an older log or directory back, and edits their lines, roles and founders. Observers and weights
take part. These seeds have writes, but no sessions.

A check counts only where it has applied: after its exemptions, and if its deadline falls within the run. The report's
line `in seeds` says in how many seeds each invariant has applied.
"""
