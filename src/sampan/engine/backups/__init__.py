"""The engine's side of backups: what they cover, their schedule, and their results."""
