"""The exchange of release 0.1.0: the whole model at once, with the outer momentum on the ranks.

A job keeps it if it has begun on a worker of that release. Its messages and snapshots must not change.
"""
