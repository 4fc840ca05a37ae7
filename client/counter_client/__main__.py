"""Entry point for `python -m counter_client`."""

import sys

from . import main

sys.exit(main())
