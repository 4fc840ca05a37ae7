"""The version of the client."""

__version__ = "7.4.0"
