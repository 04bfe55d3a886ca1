"""Lists the packages in an image, and writes them as an SPDX document."""
