"""Finds, queries, prepares and controls servers for the commands in `cli`.

This package parses no arguments and prints no result.
"""
