"""`python -m mlops_infra.client` is `mlops`. ssh starts it this way, whatever its PATH is."""

from __future__ import annotations

import signal

if __name__ == "__main__":
    # Ctrl-C also reaches ssh's ProxyCommand, perhaps during these imports.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    from mlops_infra.client.main import main

    main()
