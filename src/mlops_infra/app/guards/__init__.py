"""The guards that judge a plan's objects and namespaces, and the capability by which an add-on adds its own."""
