"""`zkstore forget`: erases the old values of a znode, in a data directory or on running servers."""
