"""The sweep: runs a test once for each of its requests and each fault.

cases        which runs there are, and their names
runner       runs each case in a process of its own
leftovers    finds znodes that a run has created twice or left behind
report       the text and the JUnit XML
command      a run of `zkstore sweep`: its servers, its program, and the command that checks the program
pytest_item  sweeps a test that has the marker `zk_sweep`
"""
