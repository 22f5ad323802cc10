"""Mirrors of a real Kafka, and the checks of their copies, failovers and failbacks."""
