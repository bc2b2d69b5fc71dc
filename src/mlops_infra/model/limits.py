"""How large the user's files may be. docs/reference/files.md has the table; a test compares the two."""

MIB = 2**20

CONFIG_BYTES = MIB
SECRET_BYTES = MIB
"""Also of keys, certificates and other small files."""
RULE_BYTES = MIB
DASHBOARD_BYTES = 8 * MIB
MONITORING_BYTES = 32 * MIB
"""Of all rule files, and of all dashboards."""
MONITORING_FILES = 1_000
ADDON_BYTES = 16 * MIB
"""Of each file of an add-on: values, manifests, and the archive or the files of a chart."""
INVENTORY_BYTES = 4 * MIB
PLAN_BYTES = 16 * MIB

NESTING = 100
VALUES = 100_000
"""Of one YAML file, with its aliases expanded."""
ADDON_VALUES = 1_000_000
"""The same for add-ons: definitions of custom resources are large."""
HOSTS = 1_000
RANGES = 256

INVENTORY_LINE = 100_000
"""Characters of a line in the INI format."""
INVENTORY_HOSTS = 10_000
INVENTORY_GROUPS = 5_000
INVENTORY_ENTRIES = 1_000_000
"""Hosts in groups and variables of hosts, the inherited ones too."""
