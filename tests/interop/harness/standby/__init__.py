"""Clusters that `heliograph standby` operates, and the checks of their failbacks."""
