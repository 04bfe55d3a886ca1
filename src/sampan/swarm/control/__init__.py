"""The API of a manager: one module for each kind of object in the store."""
