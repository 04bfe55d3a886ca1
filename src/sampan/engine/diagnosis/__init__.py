"""Diagnoses of common mistakes: evidence about a container, and the rules that evaluate it."""
