"""The worker puts this folder into PYTHONPATH, so it must have no other module than ``sitecustomize``."""
