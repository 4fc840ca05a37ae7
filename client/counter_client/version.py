"""The version of the client."""

__version__ = "7.3.0"
