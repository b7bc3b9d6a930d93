"""A rank in its job: its start, its processes, and its end."""
