"""The data file, which keeps the counts across a restart of the whole cluster."""
