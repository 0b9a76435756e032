"""The formats, identifiers and limits that clients and replicas share."""
