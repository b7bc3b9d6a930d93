"""The two lines: finds out what a script would tell :class:`nexus.torch.DiLoCo`.

All code that looks into frames, searches the heap, or changes the objects of others is in this folder.
"""
