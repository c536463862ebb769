"""These tests form a package so that they can share their servers."""
