"""The recorder on the wire: its records, and the wording that engine and clients share."""
