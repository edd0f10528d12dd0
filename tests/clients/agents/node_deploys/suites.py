"""The suite, which `run.py` finds."""

from agents.suite import Scenario, Suite

from . import commonjs, frameworks, supervised, workers
from .deploy import modules

SCENARIOS: dict[str, Scenario] = {
    "pm2": workers.pm2,
    "node-cluster": workers.cluster,
    "fastify": frameworks.fastify,
    "fastify-no-host": frameworks.fastify_without_host,
    "nestjs": frameworks.nestjs,
    "nestjs-hooks": frameworks.nestjs_with_hooks,
    "handler": supervised.handler,
    "handler-session": supervised.handler_with_session,
    "jest": commonjs.jest,
    "types": commonjs.types,
}

SUITES = [Suite("node-deploys", SCENARIOS, needs=[modules], at_once=3)]
