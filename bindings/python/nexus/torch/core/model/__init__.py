"""The tensors of a model: which ones train, and what has changed them."""
