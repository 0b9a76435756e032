"""Plans the cluster's next changes, on the leader of group 0.

- ``planner.py``: a pure function that computes the next steps from the cluster's state and observations
- ``rules.py``: the placement rules for a group's voters; ``status`` reports the groups that still break them
- ``majorities.py``: which groups lack a majority; checked before a node is marked as lost
- ``nodes.py``: each node's replicas and load, and which node should get or lose a replica
- ``disks.py``: which nodes have no room for a group
- ``leaderships.py``, ``slots.py``: the planner's parts for preferred leaders and for slots
- ``system_group.py``: the planner's part for the voters and learners of group 0
- ``steps.py``: the planner's input and output types
- ``balancer.py``: runs the planner and logs its steps
"""
