"""Finds the packages in an image by reading its files. Pure."""
