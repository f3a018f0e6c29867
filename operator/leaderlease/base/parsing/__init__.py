"""Parsers for user-supplied durations, lists, hosts, names, numbers and booleans.

Flags, environment variables, settings files, SDK calls, HTTP requests, annotations and custom resources all share these
parsers.

- The same text has the same meaning everywhere.
- Invalid input raises a ``ConfigError`` that gives the field, its value and the allowed values.
"""
