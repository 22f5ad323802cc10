"""Builds and installs our packages for Java, Python and JavaScript."""
