"""Tests that run whole clusters on real Docker and Kubernetes. Only .ci/deployments starts them."""
