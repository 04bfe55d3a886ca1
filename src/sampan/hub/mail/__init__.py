"""The hub's e-mails: their texts, and their delivery to the mail server."""
