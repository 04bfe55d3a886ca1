"""Tar archives as streams."""
