"""Restore an engine, a project, a volume or a path from a backup."""
