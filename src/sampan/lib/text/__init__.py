"""Reading text: files as people save them, flags and their help, patterns and YAML."""
