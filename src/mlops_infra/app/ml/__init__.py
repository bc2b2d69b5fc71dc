"""The work of the `ml` commands, and the logins of the ML services."""
