"""Claims on data: who uses a place, and who may write there now."""
