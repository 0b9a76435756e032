"""Lists the etcd methods that are not served, each with the ``quorate`` command to use instead."""

from __future__ import annotations

import re
from typing import Final, NamedTuple

_TABLE: Final = """
Cluster/MemberAdd          /v3/cluster/member/add               member add         adding a member
Cluster/MemberRemove       /v3/cluster/member/remove            member remove      removing a member
Cluster/MemberUpdate       /v3/cluster/member/update            serve --peer       changing a member's address
Cluster/MemberPromote      /v3/cluster/member/promote           member ls          promoting a member
Maintenance/MoveLeader     /v3/maintenance/transfer-leadership  group move-leader  moving the leader
Maintenance/Downgrade      /v3/maintenance/downgrade            cluster upgrade    a downgrade
Auth/AuthEnable            /v3/auth/enable                      access on          access control
Auth/AuthDisable           /v3/auth/disable                     access off         access control
Auth/UserAdd               /v3/auth/user/add                    user               managing users
Auth/UserGet               /v3/auth/user/get                    user               managing users
Auth/UserList              /v3/auth/user/list                   user               managing users
Auth/UserDelete            /v3/auth/user/delete                 user               managing users
Auth/UserChangePassword    /v3/auth/user/changepw               user               managing users
Auth/UserGrantRole         /v3/auth/user/grant                  user               managing users
Auth/UserRevokeRole        /v3/auth/user/revoke                 user               managing users
Auth/RoleAdd               /v3/auth/role/add                    role               managing roles
Auth/RoleGet               /v3/auth/role/get                    role               managing roles
Auth/RoleList              /v3/auth/role/list                   role               managing roles
Auth/RoleDelete            /v3/auth/role/delete                 role               managing roles
Auth/RoleGrantPermission   /v3/auth/role/grant                  role               managing roles
Auth/RoleRevokePermission  /v3/auth/role/revoke                 role               managing roles
"""


class UnservedMethod(NamedTuple):
    """An etcd method that is not served. Its error names the ``quorate`` command to use instead."""

    path: bytes
    json_path: str
    command: str
    """The command to use instead, without the leading ``quorate``."""
    what: str
    """The method's purpose, as a phrase for the error message."""


def _parse_row(line: str) -> UnservedMethod:
    method, json_path, command, what = re.split(r"  +", line)
    return UnservedMethod(f"/etcdserverpb.{method}".encode(), json_path, command, what)


UNSERVED: Final = tuple(_parse_row(line) for line in _TABLE.split("\n")[1:-1])
