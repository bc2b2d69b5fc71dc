"""What both commands need for a terminal: safe text, tables, error messages and the manual."""
