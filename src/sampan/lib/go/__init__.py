"""Booleans, floats, durations and times as Go reads and prints them."""
