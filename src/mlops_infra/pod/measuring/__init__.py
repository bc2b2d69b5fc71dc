"""What a program uses while it runs: the samples, and all that is made of them."""
