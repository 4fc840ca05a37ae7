"""The version of the client."""

__version__ = "4.4.2"
