"""The commands below `sampan hub`; they work on the database, with or without a running hub."""
