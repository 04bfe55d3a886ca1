"""Updates: replacing a container by another one, with or without a pause, and their history."""
