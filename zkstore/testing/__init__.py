"""Real servers for your tests (`servers`), faults at their requests (`proxy`, `sweep`), and the `pytest_plugin`."""
