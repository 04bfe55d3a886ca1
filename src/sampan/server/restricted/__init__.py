"""The limits of restricted sockets: which routes answer, and what their answers leave out."""
