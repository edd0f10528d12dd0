"""What `pyproject.toml` cannot say about the wheel."""

import os
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class ProgramHook(BuildHookInterface):  # type: ignore[type-arg]
    """Marks the wheel as one for a single platform and for every version of Python, and adds the manual pages."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Runs before hatchling writes the wheel."""
        # The program may be for another processor than this machine has, so `build` names the platform.
        build_data.update(tag=f"py3-none-{os.environ['WHEEL_PLATFORM']}", pure_python=False)
        # Each by its name, because in a wheel without modules, hatchling takes nothing from a folder.
        for page in Path(self.root, "man").iterdir():
            build_data["shared_data"][str(page)] = f"share/man/man1/{page.name}"
