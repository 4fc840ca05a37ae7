"""Who may make a request.

access.py     Tokens and permissions.
browsers.py   Host, Origin and CORS.
"""
