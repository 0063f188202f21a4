"""`zkstore backup`: writes a backup of a data directory or of a running server."""
