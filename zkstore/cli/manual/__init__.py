"""`zkstore manual`: shows the pages of `zkstore.manual`."""
