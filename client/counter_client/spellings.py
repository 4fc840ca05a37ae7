"""Keeps an import working that users have copied from examples/llm_budget.py before 5.1.1."""

from .names import escape_segment

__all__ = ["escape_segment"]
