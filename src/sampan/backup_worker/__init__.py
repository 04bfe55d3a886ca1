"""Backups of volumes and projects with restic: saving, restoring, testing, and the schedule."""
