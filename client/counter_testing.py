"""The 2.0 import path of `counter_client.testing`."""

from counter_client.testing import *  # noqa: F403
