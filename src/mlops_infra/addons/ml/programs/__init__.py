"""The programs that run in the pods of the ML services. They import nothing of the installer."""
