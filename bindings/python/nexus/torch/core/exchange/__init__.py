"""How a model travels to the aggregators and back, and how often."""

from nexus.torch.core.exchange.advice import ChoiceLog, LinkWatch
from nexus.torch.core.exchange.fragments import Fragment, Fragments, count_elements
from nexus.torch.core.exchange.lag import CommonValues
from nexus.torch.core.exchange.layout import BufferLayout
from nexus.torch.core.exchange.outliers import largest_magnitude
from nexus.torch.core.exchange.policy import STEADY_STEPS, Choice, Measurements, Overrides
from nexus.torch.core.exchange.push import MergeRule, Push

__all__ = [
    "STEADY_STEPS",
    "BufferLayout",
    "Choice",
    "ChoiceLog",
    "CommonValues",
    "Fragment",
    "Fragments",
    "LinkWatch",
    "Measurements",
    "MergeRule",
    "Overrides",
    "Push",
    "count_elements",
    "largest_magnitude",
]
