"""`zkstore limit`, `refuse`, `end`, `limits` and `lift`: slow or stop a client. `common` has what they share."""
