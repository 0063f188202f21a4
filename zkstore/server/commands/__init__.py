"""The HTTP commands by which an operator acts on a server. `operator_commands` has what they share."""
