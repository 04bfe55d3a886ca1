"""Directory trees to and from tar streams: extraction, archiving, differences, compression."""
