"""Opens a directory: of filters, of a search result, or of a task."""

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


async def open_mirror(nodes: Nodes, filters: Params, result: Service | None, file: CacheFile | None) -> Mirror:
    """A task is searched only once, so that the directory never moves on to the next-best agent."""
    if is_by_task := "task" in dict(filters):
        try:
            found = await calls.search(nodes, filters, 1, None, None)
        except RollcallError as error:
            if file and (state := await fallback(nodes, file, error, None)):
                return await _from_file(nodes, filters, file, state, error)
            raise
        staleness = age(nodes.staleness.since)
        if file and staleness and (state := await fallback(nodes, file, None, staleness)):
            return await _from_file(nodes, filters, file, state, None)
        result = await _best_match(nodes, found, file)
    watched, followed = _watched(filters, result), Followed(result, is_by_task) if result else None
    mirror = CachedMirror(nodes, watched, followed, file) if file else Mirror(nodes, watched, followed)
    try:
        await mirror.open(nodes.timeout)
    except BaseException:
        mirror.close()
        raise
    return mirror


async def _from_file(
    nodes: Nodes, filters: Params, file: CacheFile, state: State, error: RollcallError | None
) -> Mirror:
    followed = Followed(state.result, is_by_task=True) if state.result else None
    mirror = CachedMirror(nodes, _watched(filters, state.result), followed, file)
    await mirror.open_from(state, error)
    return mirror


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
