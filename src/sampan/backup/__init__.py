"""The former location of `sampan.backup_worker`, retained for daemons of older releases."""
