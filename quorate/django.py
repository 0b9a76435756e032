"""Django on Quorate: a cache backend, and management commands that run on one machine at a time.

    CACHES = {"default": {"BACKEND": "quorate.django.Cache", "LOCATION": "quorate://n1:7400,n2:7400/shop"}}

Needs the extra ``django``.
"""

from quorate.ops.integrations.extras import needs as _needs

with _needs("django", "asgiref"):
    from quorate.ops.integrations.django import Cache as Cache
    from quorate.ops.integrations.django import LockedCommand as LockedCommand
