"""The version of the client."""

__version__ = "5.1.1"
