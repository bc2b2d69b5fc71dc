"""The programs in the pods of monitoring. They need only the standard library, and import nothing of the installer."""
