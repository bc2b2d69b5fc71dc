"""What the lab compiles or imitates where the public packages and images cannot be downloaded."""
