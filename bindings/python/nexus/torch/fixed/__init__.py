"""DiLoCo in a job of a fixed size. ``streaming.py`` puts the parts of its exchange together."""
