"""The blocking wrappers of the recipes, one module for each. A program imports only those that it uses."""
