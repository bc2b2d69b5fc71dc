"""The scripts behind `make docs`, `make lint`, `make releases` and `make upstream`. They are not in the wheel."""
