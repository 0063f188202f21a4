"""History in a running server: serves clients' history requests, and executes `forget`. See `zkstore.history`."""
