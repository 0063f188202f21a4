"""`zkstore status`: queries the servers of an ensemble, and shows them side by side."""
