"""Parsers for user-supplied durations, lists, hosts, names, numbers and booleans.

Flags, environment variables, settings files, SDK calls, HTTP requests, annotations and custom resources all share these
parsers.

Rule 1: the same text has the same meaning everywhere.
Rule 2: invalid input raises a ``ConfigError`` that gives the field, its value and the allowed values.
"""
