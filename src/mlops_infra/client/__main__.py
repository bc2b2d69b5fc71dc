"""`python -m mlops_infra.client` is `mlops`. ssh starts it this way, whatever its PATH is."""

from __future__ import annotations

from mlops_infra.client.main import main

if __name__ == "__main__":
    main()
