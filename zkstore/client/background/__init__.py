"""What the client needs to run a session in a thread of its own, beside any program.

green          starts native threads, and reaches greenlets, under gevent and eventlet
private_loop   the asyncio loop of such a thread
exit_hooks     closes the sessions of these threads when the process exits
"""
