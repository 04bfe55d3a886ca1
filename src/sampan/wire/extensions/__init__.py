"""Sampan's extensions to the Docker Engine API: its labels, their values, and feature names."""
