"""`python -m zkstore`: the same as the command `zkstore`."""

import sys

from zkstore.common import full_package
lazy from zkstore.cli.main import main

full_package.require("the command")
sys.exit(main())
