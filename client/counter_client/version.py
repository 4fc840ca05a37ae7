"""The version of the client."""

__version__ = "6.2.0"
