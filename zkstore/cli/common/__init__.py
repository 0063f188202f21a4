"""Helpers that several subcommands share: argument parsing, credentials, TLS and terminal output."""
