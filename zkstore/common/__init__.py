"""Small utilities that every package may use. They know nothing of znodes or of the protocol."""
