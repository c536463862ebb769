"""What the tests of several subjects share. No test imports another test."""
