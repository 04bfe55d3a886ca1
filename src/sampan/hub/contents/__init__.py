"""The packages in images, the search for them, and their known vulnerabilities."""
