"""Asks all members for their reports (`ensemble_reports`), for example on their health."""
