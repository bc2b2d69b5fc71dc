"""The stored format of code and results, and how a snapshot is packed, spooled and unpacked."""
