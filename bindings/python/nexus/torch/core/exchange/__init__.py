"""How a model travels to the aggregators and back, and how often."""
