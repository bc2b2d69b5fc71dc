"""The record of the lab and VM tests' passes, and the plugins of pytest that write and use it."""
