"""Process-level services: options, logging, signals, credentials and threads."""
