"""Definitions: what users asked for, in a form from which this or another engine makes it again."""
