"""The current or upcoming release number, defined only here."""

RELEASE = "0.4.0"
