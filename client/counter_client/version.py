"""The version of the client."""

__version__ = "7.1.0"
