"""Opens a directory: of filters, of a search result, or of a task."""

from ..arguments import Params, query
from ..errors import NobodyFitsError, RollcallError
from ..service import Service
from . import calls
from .cache_file import CacheFile
from .cached_mirror import CachedMirror, fallback
from .mirror import Mirror
from .nodes import Nodes


async def open_mirror(nodes: Nodes, filters: Params, result: Service | None, file: CacheFile | None) -> Mirror:
    """A task is searched only once, so that the directory never moves on to the next-best agent."""
    if "task" in dict(filters):
        try:
            result = await _best_match(nodes, filters)
        except RollcallError as error:
            if file is None or (state := await fallback(nodes, file, error)) is None:
                raise
            cached = CachedMirror(nodes, _watched(filters, state.result), state.result, file)
            await cached.open_from(state, error)
            return cached
    watched = _watched(filters, result)
    mirror = CachedMirror(nodes, watched, result, file) if file else Mirror(nodes, watched, result)
    try:
        await mirror.open(nodes.timeout)
    except BaseException:
        mirror.close()
        raise
    return mirror


async def _best_match(nodes: Nodes, filters: Params) -> Service:
    found = await calls.search(nodes, filters, 1, None, None)
    if found and not found[0].weak:
        return found[0]
    closest = f": the best match, {found[0].name}, is weak (score {found[0].score})" if found else ""
    raise NobodyFitsError(404, "nobody_fits", f"no instance fits the task{closest}")


def _watched(filters: Params, result: Service | None) -> Params:
    if result is None:
        return filters
    others = (param for param in filters if param[0] not in ("task", "name"))
    return (*others, *query("directory", {"name": result.name}))
