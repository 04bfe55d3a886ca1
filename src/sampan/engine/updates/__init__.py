"""Automatic image updates, and the reconnection of containers that share a network."""
