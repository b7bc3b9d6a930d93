"""How the ranks divide the data, and compare it."""
