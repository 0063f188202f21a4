"""What the benchmark measures.

plan           what to measure, and loads on all contenders side by side
one_server     a server alone
three_servers  an ensemble
instructions   what a request costs, counted instead of timed
"""
