"""The version of the client."""

__version__ = "4.3.0"
