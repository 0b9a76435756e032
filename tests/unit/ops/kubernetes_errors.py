"""Errors that a client of the Kubernetes API must not take for an answer."""

NO_ANSWERS = {
    "token refused": (401, "Unauthorized"),
    "no rights": (403, "Forbidden"),
    "a proxy's 404": (404, ""),
    "busy": (429, "TooManyRequests"),
    "failing": (500, "InternalError"),
    "starting": (503, "ServiceUnavailable"),
}
"""The status and reason of errors that say nothing about an object."""
