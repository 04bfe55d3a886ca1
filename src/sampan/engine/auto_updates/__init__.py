"""Automatic image updates: what is checked, when it is installed, and the way back."""
