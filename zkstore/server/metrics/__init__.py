"""A server's metrics. To find the source of a metric, look up its name in `table`.

    table      one row for each metric, with the function that reads its value
    metric     the type of a row, and the `Scrape` that its function receives
    reading    the table's values in three formats: for Prometheus, for mntr and for the web UI

This package is imported by the first request that needs it, not at startup.
"""
