"""`zkstore serve`: runs a server, or a whole ensemble on this machine."""
