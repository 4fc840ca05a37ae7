"""The version of the client."""

__version__ = "6.1.0"
