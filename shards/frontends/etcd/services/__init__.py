"""etcd's services, except Watch: keys, leases, locks, elections, and those for operators."""
