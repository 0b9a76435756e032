"""Clusters in Kubernetes. ``pods.py`` maps the pods of a stateful set to nodes.

The following modules run in a node's pod. Start with ``starting.py``, which bootstraps, joins or restarts the
node:

- ``first_process.py``, ``leaving.py``: stop the node, and remove it from the cluster if its pod is unwanted
- ``founding.py``: the records which show that the cluster exists
- ``lineage.py``, ``own_volume.py``, ``restored.py``: check that the volume belongs to this cluster and pod
- ``database_pod.py``: takes the place of ``starting.py`` if the data is in a database

The following modules make up the controller. Start with ``controller.py``, which reconciles each resource in
a task:

- ``api.py``, ``watching.py``, ``leading.py``: the Kubernetes API, caches of its objects, and leader election
- ``clusters.py``, ``scaling.py``, ``on_database.py``: reconcile a ``Cluster``
- ``cluster_client.py``: talks to a cluster's nodes
- ``objects.py``, ``pod_templates.py``, ``ownership.py``: a cluster's objects, and their ownership
- ``claims.py``, ``volumes.py``: a cluster's volumes
- ``backups.py``, ``schedules.py``: ``Backup`` resources, and scheduled backups
- ``primitives.py``, ``removals.py``: create and delete the primitives of ``Primitive`` resources
- ``outcomes.py``: the status of a resource
"""
