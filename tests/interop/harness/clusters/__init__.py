"""Clusters of servers, and what they hold: topics, segments, settings and metrics."""
