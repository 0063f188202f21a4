"""The nemesis's load `comparison`: what real clients suffer on this code, on Apache ZooKeeper and on a release.

scene      what a fault acts on, and how it is described
faults     the table's rows
operations the rows for an operator's ordinary work
libraries  the client libraries for Java (with `Sessions.java`), Python and C, behind one interface
clients    the live and the dead clients, their load balancer, and what each has suffered
load       one fault after another on one ensemble; start here
check      runs that on all programs, and repeats the faults in which this code is worse
table      finds the cells in which this code is worse beyond chance, and formats the table

Each ensemble has three servers. With the default `tickTime` and `syncLimit`, this happens to the leader or a follower:

stopped, killed    SIGTERM or SIGKILL, and a restart after 15 s
paused, frozen     SIGSTOP for 3 s or 15 s
unplugged          no contact with servers or clients for 30 s
partitioned        no packets to or from other servers for 15 s; cannot-send and cannot-receive cut one direction
cut-from-leader    no packets between one follower and the leader for 15 s
always-late        for 40 s, SIGSTOP for 1.5 s in every 1.6 s
distant            for 40 s, each packet to or from the other servers takes 0.4 s longer
link-narrow        for 40 s, 100 kB/s to and from each other server, which large writes keep full
all-stall-in-turn  for 40 s, every 6 s the next server gets SIGSTOP for 3 s
rolling-restart    every 6 s the next server restarts, the leader last
disk-slow          for 15 s, each sync takes 0.8 s longer on the leader; with disks-slow, on all servers
timeout-*, tick-*  a rolling restart changes `maxSessionTimeout` tenfold or `tickTime` threefold, with the leader first,
                   second or last
disk-full          its disk is full for 30 s
rolled-back        it goes back to a volume snapshot, or all servers go back by two epochs
catches-up         a follower restarts, and needs 30 s to catch up

Each of 128 clients holds a lock. They differ in library (Java, kazoo, C or zkstore), session timeout (6 or 18 s),
activity (idle or one write a second), and whether they use a load balancer. Three in four start at the failing server.
In the last four rows, half of them know only one server. Those that no server can let in count as dead. Another 24
clients send a write just after the fault begins, and then die. And 18 move their session to another server.

The report has these columns:

sessions lost   the live clients that lost their lock
two holders     the longest time that a client reported a connection while a rival could take its lock
late writes     the writes that took effect after the client had given up, and over `syncLimit` after they were sent
longest wait    the longest time that a client had no connection or no successful write
dead lock goes  the longest time that a dead client's lock outlasted its session timeout
not resumed     the moving clients that a server, unless it had failed, did not let in within a third of their timeout

Differences of up to 1 s are ignored, or up to 2 s in "dead lock goes". The report's last line names the marked cells
that are documented differences.
"""
