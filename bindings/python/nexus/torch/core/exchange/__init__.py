"""How a model travels to the aggregators and back, and how often."""

from nexus.torch.core.exchange.fragments import Fragment, Fragments, count_elements
from nexus.torch.core.exchange.layout import Layout
from nexus.torch.core.exchange.outliers import largest
from nexus.torch.core.exchange.push import Push, Rule
from nexus.torch.core.exchange.recipe import (INTERVALS, RECENT_CYCLES, Choice, Situation, Wishes, choose, describe,
                                              fit_to_cycle)
from nexus.torch.core.exchange.slow_link import LinkWatch

__all__ = ["Choice", "Fragment", "Fragments", "INTERVALS", "Layout", "LinkWatch", "Push", "RECENT_CYCLES", "Rule", "Situation", "Wishes",
           "choose", "count_elements", "describe", "fit_to_cycle", "largest"]
