"""The version of this package, which is that of Rollcall."""

__version__ = "0.7.0"
