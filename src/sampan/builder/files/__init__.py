"""Trees of files, and the rules by which COPY and ADD select and place them."""
