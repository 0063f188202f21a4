"""`zkstore lock`: runs a command while it holds a lock."""
