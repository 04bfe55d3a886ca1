"""Domains of services: their checks, the entry nodes, and the sites that those nodes serve."""
