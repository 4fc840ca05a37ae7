"""The version of the client."""

__version__ = "7.0.0"
