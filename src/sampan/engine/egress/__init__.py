"""Egress allowlists of containers: what they cannot be combined with, and their events."""
