"""Shows which clients and paths cause load.

`load_monitor` drives the accounting, `load_report` builds one server's report, and `load_merging` adds up the reports.
"""
