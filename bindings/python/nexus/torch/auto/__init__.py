"""The two lines: finds out what a script would tell :class:`nexus.torch.DiLoCo`.

It looks into frames, searches the heap, and changes the objects of others. The core does none of that. Only ``backend``,
``ddp`` and ``trainers`` also reach into the libraries that they serve.
"""
