"""Certificates, users, secured clusters, identity services and hostile clients."""
