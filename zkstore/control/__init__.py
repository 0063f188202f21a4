"""Finds, asks and drives running servers for the commands in `cli`. It parses no arguments and prints no result."""
