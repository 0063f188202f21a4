"""The checkout that the tests of the installation build from."""

import sysconfig
import tomllib
from pathlib import Path

ROOT = Path(__file__).parents[2]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())
BINARY = f"zkstore/native/_extension{sysconfig.get_config_var('EXT_SUFFIX')}"
