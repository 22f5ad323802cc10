"""The machines and networks around a cluster: namespaces, containers, limits and slow links."""
