"""Mirrors of a real Kafka, and the checks of their copies and failovers."""
