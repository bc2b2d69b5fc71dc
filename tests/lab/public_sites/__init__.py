"""A stand-in for the public sites, inside a network namespace. docs/reference/public-sites.md describes it."""
