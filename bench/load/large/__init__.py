"""Plans a cluster with very many nodes, without starting it."""
