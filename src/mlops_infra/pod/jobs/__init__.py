"""Creates the Jobs of runs, also from inside a pod for sweeps and schedules."""
