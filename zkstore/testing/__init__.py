"""Tools for your tests: real servers (`servers`), fault injection (`proxy`, `sweep`), and the `pytest_plugin`."""
