"""The parts of `help` and `--help` that teach: examples, and the meanings of labels."""
