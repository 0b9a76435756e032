"""The models of correct objects: a module for each type of primitive, with its
:class:`~quorate.bench.verify.checker.kind.Kind`."""
