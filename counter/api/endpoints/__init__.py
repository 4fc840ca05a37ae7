"""The handlers, apart from the two in counter_server.py. Each file can be read alone."""
