"""Search by task. It counts equal words, so its scores are not those of a node."""

import re
from collections.abc import Iterable, Mapping
from typing import Any

from ..service import capability_name
from .problem import check

METHOD = {"by": "words", "reason": "no_model", "detail": "a FakeCluster has no embeddings model"}

COMMON = frozenset({"a", "an", "and", "can", "for", "in", "of", "that", "the", "to"})
WEAK_BELOW = 30

SHORT_TASK_WORDS = 4
"""As at a node, half of such a task is a weak match."""


def search(task: str, services: Iterable[Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Returns the instances that have words of the task, with their relevance, the best first."""
    check({} if task.strip() else {"task": "must not be empty"})
    scored = ({**service, **_relevance(task, service)} for service in services)
    return sorted((found for found in scored if found["score"]), key=lambda found: -found["score"])


def _relevance(task: str, service: Mapping[str, Any]) -> dict[str, Any]:
    wanted = _words(task)

    def score(name: str, *texts: object) -> int:
        if name.casefold() == task.strip().casefold():
            return 100
        found = len(wanted & _words(name, *texts))
        share = 99 * found // max(len(wanted), 1)
        return share // 2 if 2 * found <= len(wanted) <= SHORT_TASK_WORDS else share

    skills: dict[str, int] = {}
    for skill in service["capabilities"]:
        name = capability_name(skill)
        skills[name] = score(name, None if isinstance(skill, str) else skill.get("description"))
    best = max([score(service["name"], service["metadata"].get("description"), *service["tags"]), *skills.values()])
    matched = sorted((name for name in skills if skills[name]), key=lambda name: -skills[name])
    return {"score": best, "weak": best < WEAK_BELOW, "matched_skills": matched}


def _words(*texts: object) -> set[str]:
    text = " ".join(text for text in texts if isinstance(text, str))
    return {word.removesuffix("s") for word in re.findall(r"[^\W_]+", text.casefold()) if word not in COMMON}
