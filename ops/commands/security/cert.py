"""``quorate cert``: creates the certificates of a cluster.

These commands need no cluster. See [Encrypt connections](docs/run/security.md#encrypt-connections).

```sh
quorate cert ca
quorate cert node n1 --host 10.0.0.1 --host n1.example.org
quorate cert client root
```

Each of these writes a `.crt` and a `.key` file, and prints the files, the hosts and the expiry date. Only you
can read the keys. A certificate never outlives its CA: if `--days` exceeds the CA's validity, the certificate
expires with the CA, and the command warns.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

from quorate.ops.cli.arguments import Flag, GlobalFormat, Whole
from quorate.ops.cli.exits import DONE, UsageError
from quorate.ops.cli.output import Format, write_record
from quorate.ops.cli.program import App, Parameter, repeated

if TYPE_CHECKING:
    from quorate.ops.nodes.issuing import IssuedCertificate

app: Final = App("cert", help="Certificates for TLS: create a CA, issue, revoke.")

DIRECTORY: Final = Path("certs")
CA_DAYS: Final = 3650
DAYS: Final = 1825
_DAYS_MAX: Final = 36_500
Folder = Annotated[Path, Parameter(name="--dir", metavar="DIR")]


@app.command
def ca(
    *,
    directory: Folder = DIRECTORY,
    days: Whole = CA_DAYS,
    force: Flag = False,
    write: GlobalFormat = "table",
) -> int:
    """Create a CA, which signs the certificates of nodes and clients.

    Nodes and clients need the file ca.crt. etcd clients need ca-certificates-only.pem instead. Keep ca.key
    secret: anyone who has it can add a node.

    Parameters
    ----------
    directory
        Directory for these files, created if it does not exist.
    days
        Validity in days.
    force
        Replace an existing CA. Nodes and clients then need new certificates.
    write
        Output format.
    """
    from quorate.ops.nodes.issuing import create_ca

    return _print_issued(write, create_ca(directory, _check_days(days), force=force))


@app.command
def node(
    name: str,
    /,
    *,
    host: Annotated[Sequence[str], repeated(str, "HOST")] = (),
    directory: Folder = DIRECTORY,
    days: Whole = DAYS,
    force: Flag = False,
    write: GlobalFormat = "table",
) -> int:
    """Create the certificate and the key of a node.

    Parameters
    ----------
    name
        The node's name.
    host
        Host name or IP address at which clients and other nodes reach the node. A port is ignored. May be
        repeated. The certificate also names localhost, 127.0.0.1 and ::1.
    directory
        Directory with the CA, and for NAME.crt and NAME.key.
    days
        Validity in days.
    force
        Replace existing files. Running nodes read them again.
    write
        Output format.
    """
    from quorate.ops.nodes.issuing import create_node

    return _print_issued(write, create_node(directory, name, tuple(host), _check_days(days), force=force))


@app.command
def client(
    name: str,
    /,
    *,
    directory: Folder = DIRECTORY,
    days: Whole = DAYS,
    force: Flag = False,
    write: GlobalFormat = "table",
) -> int:
    """Create the certificate and the key of a client. Nodes do not accept a client certificate at their peer
    port.

    Parameters
    ----------
    name
        The user that it logs in as. A new cluster with TLS has only the administrator root.
    directory
        Directory with the CA, and for NAME.crt and NAME.key.
    days
        Validity in days.
    force
        Replace existing files. Running clients read them again when they connect.
    write
        Output format.
    """
    from quorate.ops.nodes.issuing import create_client

    return _print_issued(write, create_client(directory, name, _check_days(days), force=force))


@app.command
def revoke(name: str, /, *, directory: Folder = DIRECTORY, write: GlobalFormat = "table") -> int:
    """Revoke a lost or stolen certificate of a node or a client.

    This adds the certificate to a revocation list in ca.crt, and prints the length of the list. Copy that
    file to all nodes: within two seconds they refuse the certificate, and close its connections. Only then
    create a new certificate, with --force.

    etcd clients cannot read the list, so ca-certificates-only.pem has the same CA certificates but no
    revocation list.

    Revoking an intermediate CA revokes every certificate below it. A list applies to all CAs with its
    issuer's name. So if your own CA counts its serial numbers up, give its successor another name or higher
    numbers.

    Parameters
    ----------
    name
        The node or client, as in NAME.crt.
    directory
        Directory with the CA and the certificate.
    write
        Output format.
    """
    from quorate.ops.nodes.issuing import CERTIFICATES_ONLY
    from quorate.ops.nodes.issuing import revoke as revoke_certificate

    count = revoke_certificate(directory, name)
    write_record(
        write,
        {
            "file": str(directory / "ca.crt"),
            "revoked": count,
            "file_without_list": str(directory / CERTIFICATES_ONLY),
        },
    )
    return DONE


def _check_days(days: int) -> int:
    if not 1 <= days <= _DAYS_MAX:
        raise UsageError(f"--days {days}: expected a number from 1 to {_DAYS_MAX}")
    return days


def _print_issued(write: Format, issued: IssuedCertificate) -> int:
    write_record(
        write,
        {
            "certificate": str(issued.certificate),
            "key": str(issued.key),
            "hosts": list(issued.names),
            "expires": issued.expires.date().isoformat(),
        },
    )
    return DONE
