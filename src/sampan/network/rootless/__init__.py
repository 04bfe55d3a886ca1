"""The network of a rootless engine: its way out, and its ports on the host."""
