"""Opens a directory: of filters, of a search result, or of a task."""

import asyncio
import logging
import random
from functools import partial

from ..arguments import Params, query
from ..errors import NobodyFitsError, RollcallError
from ..service import SearchResult, Service
from . import calls
from .cache_file import CacheFile, State
from .cached_mirror import CachedMirror, fallback
from .mirror import Mirror
from .nodes import Nodes
from .replicas import Followed
from .staleness import age
from .tasks import in_thread

log = logging.getLogger("rollcall_client")

SEARCH_PAUSE_MAX = 2.0
"""Between two searches for a task that nothing fits yet. Rule 24 allows 3 s."""


async def open_mirror(
    nodes: Nodes, filters: Params, result: Service | None, file: CacheFile | None, wait: bool
) -> Mirror:
    """Without `wait`, returns it empty, and goes on in the background."""
    watched, followed = _watched(filters, result), Followed(result, is_by_task=False) if result else None
    mirror = CachedMirror(nodes, watched, followed, file) if file else Mirror(nodes, watched, followed)
    if not wait:
        mirror.open_later(partial(_fill, mirror, nodes, filters, file))
        return mirror
    try:
        await _open(mirror, nodes, filters, file)
    except BaseException:
        mirror.close()
        raise
    return mirror


async def _fill(mirror: Mirror, nodes: Nodes, filters: Params, file: CacheFile | None) -> None:
    """Repeats only the search. Once the feed has started, that goes on by itself."""
    reported: type[RollcallError] | None = None
    while True:
        try:
            await _open(mirror, nodes, filters, file)
        except RollcallError as error:
            if type(error) is not reported:
                log.warning("a directory stays empty for now: %s", error)
            reported = type(error)
            if mirror.is_searching:
                mirror.error = error
        finally:
            mirror.is_starting = False
        if not mirror.is_searching:
            return
        # The file has not helped, and each further reading would warn of it again.
        file = None
        await asyncio.sleep(SEARCH_PAUSE_MAX * random.uniform(0.5, 1))


async def _open(mirror: Mirror, nodes: Nodes, filters: Params, file: CacheFile | None) -> None:
    """A task has only one match, so that the directory never moves on to the next-best agent."""
    if mirror.is_searching:
        try:
            found = await calls.search(nodes, filters, 1, None, None)
        except RollcallError as error:
            if file and (state := await fallback(nodes, file, error, None)):
                return await _from_file(mirror, filters, state, error)
            raise
        staleness = age(nodes.staleness.since)
        if file and staleness and (state := await fallback(nodes, file, None, staleness)):
            return await _from_file(mirror, filters, state, None)
        result = await _best_match(nodes, found, file)
        mirror.follow(_watched(filters, result), Followed(result, is_by_task=True))
    return await mirror.open(nodes.timeout)


async def _from_file(mirror: Mirror, filters: Params, state: State, error: RollcallError | None) -> None:
    assert isinstance(mirror, CachedMirror), "a directory with a file has this kind"
    followed = Followed(state.result, is_by_task=True) if state.result else None
    mirror.follow(_watched(filters, state.result), followed)
    await mirror.open_from(state, error)


async def _best_match(nodes: Nodes, found: SearchResult, file: CacheFile | None) -> Service:
    if found and not found[0].weak:
        return found[0]
    if file is not None:
        await in_thread(lambda: file.withdraw(nodes.token.last, "no instance fits its task any more"))
    closest = f": the best match, {found[0].name}, is weak (score {found[0].score})" if found else ""
    raise NobodyFitsError(404, "nobody_fits", f"no instance fits the task{closest}")


def _watched(filters: Params, result: Service | None) -> Params:
    if result is None:
        return filters
    others = (param for param in filters if param[0] not in ("task", "name"))
    return (*others, *query("directory", {"name": result.name}))
