"""Real clients and applications that produce and consume during a test."""
