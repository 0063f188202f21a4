"""`zkstore top`: shows who causes an ensemble's load, and which requests are slow."""
