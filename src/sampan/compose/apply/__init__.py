"""The execution of plans, and the other operations on existing containers."""
