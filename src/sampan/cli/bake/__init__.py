"""Bake files: HCL and JSON files that describe several builds."""
