"""The phases for a running platform: upgrade, reboot, maintenance, removal, restore."""
