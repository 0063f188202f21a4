"""Protocol-level clients that record every request and reply, and the workloads that drive them."""
