"""A reader for LMDB's file format that does not use LMDB, for files that may be corrupt or in use by a server."""
