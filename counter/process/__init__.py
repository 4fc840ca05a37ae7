"""Threads, clocks and the operating system."""
