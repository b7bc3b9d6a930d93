"""Readers of what earlier releases have stored. Nothing here writes, or talks to another rank."""
