"""Tests on a running cluster that cancel calls and interrupt programs at random moments."""
