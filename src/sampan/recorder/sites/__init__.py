"""Watch the sites behind domains, and count their requests."""
