"""Ask the sites behind domains whether they answer: for the recorder, and for updates."""
