"""Compares Rollcall with the Eureka server of Spring Cloud Netflix, which `original` builds and starts.

The judge compares the answers. Read `sequences`, `answers`, `differences` and `judge`, in this order.
The benchmark compares what Spring's callers feel. Read `shop`, `side` and `benchmark`.
"""
