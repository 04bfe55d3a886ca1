"""Output that depends on the size of the terminal."""
