"""Readers of what earlier releases have stored. Nothing here writes, or talks to another rank."""

#: A release has the number of its minor version. Stored states and headers name these.
RELEASE_0_4 = 4
RELEASE_0_5 = 5
