"""The restore test."""
