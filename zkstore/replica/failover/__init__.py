"""Keeps clients' connections open through a change of leader.

    holding   the role of a server between two leaders, and how long its clients wait
    writes    finds out what has become of the writes in flight, and proposes the lost ones again

`zkstore manual consensus` has the design. Sessions stay alive meanwhile through `replica.leases`.
"""
