"""Plans the cluster's next changes, on the leader of group 0.

- ``planner.py``: from the cluster's state and a few observations to the next steps, as a pure function
- ``rules.py``: the rules for a group's voters, by which ``status`` judges what the planner has not repaired
- ``majorities.py``: which groups lack a majority, for the steps that give a node up
- ``nodes.py``: how much each node has, and which node should get the next replica
- ``leaderships.py``, ``slots.py``: the planner's parts for preferred leaders and for slots
- ``steps.py``: a step, the observations, and what a state looks like after a step
- ``balancer.py``: runs the planner and logs its steps
"""
