"""Lookups and pushes of a service on streams without a session.

A stream carries single attempts. Deadlines, retries and results stay with each call.
"""
