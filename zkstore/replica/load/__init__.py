"""Who causes a server's load, and which requests are slow. No decision of the server depends on any of this.

accounting   counts clients exactly and paths by sampling, and keeps the last seconds and each minute of the last hour
sampling     decides which requests to look at, and finds their paths
patterns     folds paths that differ only in ids into one pattern
tables       the bounded tables of one period
slow_log     the slow requests, and where their time went
"""
