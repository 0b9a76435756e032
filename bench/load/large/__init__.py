"""What a cluster with very many nodes would do."""
