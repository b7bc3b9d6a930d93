"""DiLoCo in a job whose ranks come and go. docs/use/elastic.md says what a script sees of that."""
