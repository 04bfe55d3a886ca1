"""Input and output of containers: streams, execs, logs, files."""
