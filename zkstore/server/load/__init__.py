"""Who causes load: `load_monitor` drives the accounting, `load_report` shows it, and `load_merging` sums it up."""
