"""Folders and files that a program keeps for itself."""
