"""The sweep: runs a test once for each of its requests and each fault.

cases        which runs there are, and their names
runner       runs each case in a process of its own
report       the text and the JUnit XML
pytest_item  sweeps a test that has the marker `zk_sweep`
"""
