"""The checks of test_torch_distributed.py. All four ranks of a job call each one."""
