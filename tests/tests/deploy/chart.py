"""Renders the Helm chart.

The arguments are Helm, the chart and a list of values in JSON. For each of them, prints the manifests and the objects
in them, or why Helm refuses the values.
"""

import json
import re
import subprocess
import sys
from typing import Any

import yaml


def render(helm: str, chart: str, values: dict[str, Any]) -> dict[str, Any]:
    """Renders the chart with these values, and lints it."""
    outputs = []
    for verb in (["template", "rollcall"], ["lint", "--strict"]):
        command = [helm, *verb, chart, "--namespace=default", "--values=-"]
        done = subprocess.run(command, input=json.dumps(values), capture_output=True, text=True, check=False)
        if done.returncode:
            return {"refused": done.stdout + done.stderr}
        outputs.append(done.stdout)
    manifests: dict[str, str] = {}
    parts = re.split(r"---\n# Source: .*/(.*)\n", outputs[0])
    for name, text in zip(parts[1::2], parts[2::2], strict=True):
        manifests[name] = f"{manifests.get(name, '')}---\n{text.strip()}\n"
    objects = [thing for thing in yaml.safe_load_all(outputs[0]) if thing]
    return {
        "manifests": manifests,
        "objects": {f"{thing['kind']} {thing['metadata']['name']}": thing for thing in objects},
    }


helm_path, chart_path, cases = sys.argv[1:]
print(json.dumps([render(helm_path, chart_path, values) for values in json.loads(cases)]))
