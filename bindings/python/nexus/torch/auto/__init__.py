"""Implements ``nexus.torch.diloco()``, "the two lines": finds out what a script would tell :class:`nexus.torch.DiLoCo`.

This package looks into stack frames, searches the heap, and patches the objects of other libraries. The core does
nothing of the kind. Only ``backend``, ``ddp`` and ``trainers`` also reach into the libraries that they serve.
"""
