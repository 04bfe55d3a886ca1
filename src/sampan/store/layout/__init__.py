"""Image archives: reads and writes the formats of `load` and `save`."""
