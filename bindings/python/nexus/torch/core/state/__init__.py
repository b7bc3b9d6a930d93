"""What a restarted rank needs, and the files that keep it."""
