"""Reading text: files as people save them, option lines, patterns and YAML."""
