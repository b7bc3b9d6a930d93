"""A short process would spend 40 % of its time in the garbage collector."""

import atexit
import gc

gc.set_threshold(100_000)
atexit.register(gc.freeze)
