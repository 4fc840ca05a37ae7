"""The version of the client."""

__version__ = "5.3.0"
