"""The version of the client."""

__version__ = "5.4.1"
