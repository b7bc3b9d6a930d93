"""How a model travels to the aggregators and back, and how often."""

from nexus.torch.core.exchange.advice import ChoiceLog, LinkWatch
from nexus.torch.core.exchange.fragments import Fragment, Fragments, count_elements
from nexus.torch.core.exchange.layout import Layout
from nexus.torch.core.exchange.outliers import largest
from nexus.torch.core.exchange.policy import STEADY_STEPS, Choice, Situation, Wishes
from nexus.torch.core.exchange.push import Push, Rule
from nexus.torch.core.exchange.unsent import Common, Unsent

__all__ = [
    "Choice",
    "ChoiceLog",
    "Common",
    "Fragment",
    "Fragments",
    "Layout",
    "LinkWatch",
    "Push",
    "Rule",
    "STEADY_STEPS",
    "Situation",
    "Unsent",
    "Wishes",
    "count_elements",
    "largest",
]
