"""Tests of single files in deploy/, such as a proxy's configuration, the alerts or a script.

They need neither Docker nor Kubernetes, unlike those in ../container_clusters/.
"""
