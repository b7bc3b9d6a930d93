"""The exchange of a job of a fixed size. ``streaming.py`` puts the parts together."""
