"""Marks the wheel as one for a single system and processor, and for every version of Python."""

import os
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class PlatformTag(BuildHookInterface):  # type: ignore[type-arg]
    """The program may be for another processor than this machine has, so `build` names the platform."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Runs before hatchling writes the wheel."""
        build_data.update(tag=f"py3-none-{os.environ['WHEEL_PLATFORM']}", pure_python=False)
