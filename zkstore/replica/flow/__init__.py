"""Flow control: decides when a request is executed, so that no client holds up another or fills the server's memory.

A request is executed as it arrives, unless `admission.admit` finds one of these reasons. Then the module `gate` holds
it, and all later requests of its connection wait behind it. Only pings and a lock holder's no-op write overtake
them.

    reason      why the request waits                                      until
    QUORUM      there is no leader, or the session's lease has run out     there is a leader, or the lease is renewed
    OUTPUT      the client has not read its earlier replies                those replies are sent
    LONG_READ   the client's earlier reads are being served in slices      those reads have their replies
    PIPELINE    the client has many writes or long replies outstanding     its writes commit
    WINDOW      the server has too many writes in flight                   enough writes commit
    TURN        the connection has had its share of this turn              the connection is first in the fair queue
    RATE        an operator's rate limit has no token left                 the limit has a token again

A connection is held for one reason at a time. Releasing it executes nothing: it joins the fair queue, and in its turn
its next request has to pass `admit` again. So no reason needs to know of another.

Three rules hold for every reason, because the gate goes on reading a held connection's socket:

    1. A client that sends or reads keeps its session.
    2. A client that has gone silent loses its session on time. Executing its old requests does not renew the session.
    3. A client that sends much before it reads is not deadlocked.

The server reads ahead only as far as its memory allows. After that, it cannot hear the client. It then assumes that the
client is alive for as long as the client's socket accepts all replies.

    admission   checks the reasons, in the order above
    gate        holds and releases connections, keeps their requests, and decides whether to read on
    window      bounds the writes in flight, by count, bytes and work
    costs       forecasts that work
    turns       the fair queue of connections and jobs
    limiter     an operator's rate limits and refusals
    loop        the order of one turn, for the client port, the simulator and the tests
    host        the parts of the replica that these modules use
"""
