"""Jobs: containers that run to their end, on request or on a schedule."""
