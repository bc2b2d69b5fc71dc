"""The routes of a namespace's router, and when its endpoints sleep and wake."""
