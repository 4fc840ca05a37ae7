"""Who may do what. Peers authenticate with the signatures in counter/rpc instead.

browsers.py      protection against CSRF and DNS rebinding, which is always on
tokens.py        bearer tokens and their permissions (--token-file)
credentials.py   loading and reloading the secret, token and certificate files
"""

from .browsers import BrowserPolicy
from .credentials import Credentials
from .tokens import Needs, Tokens

__all__ = ["BrowserPolicy", "Credentials", "Needs", "Tokens"]
