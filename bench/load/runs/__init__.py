"""``quorate bench``: loads Quorate and other systems in turn, and compares them.

Start with ``runner.py``, which runs a plan:

- ``plan.py``, ``workloads.py``, ``options.py``: the measurements of a run, and their loads
- ``subjects.py``, ``registry.py``, ``quorate_subject.py``: the systems that can be measured
- ``workers.py``, ``adding.py``: spread a load over processes, and add up their results
- ``sampling.py``, ``machine.py``, ``results.py``: resource use, the host, and the files of results

A load generator runs in a process of its own. Start with ``loader.py``, Quorate's load generator:

- ``recording.py``, ``histograms.py``, ``progress.py``: the parts that all load generators share
- ``loops.py``, ``operations.py``, ``choices.py``: callers, the calls they repeat, and their random choices
- ``scenarios.py``, ``fanout.py``, ``idle.py``, ``backlog.py``, ``recovery.py``: loads with several roles

Reports start with ``summary.py`` for a terminal, and with ``page.py`` for HTML:

- ``medians.py``, ``ratios.py``, ``compare.py``, ``merging.py``: statistics over repeats and runs
- ``shapes.py``, ``elements.py``, ``panels.py``, ``plots.py``: captions, tables and plots
"""
