"""The names and texts by which a file is known to hold a key or a login."""

from __future__ import annotations

import re

SECRET_NAME = re.compile(
    r"(^|/)(\.env(\.(?!example$|sample$|template$)[^/]+)?|[^/]+\.(env|kubeconfig|p12|pfx|ppk)|\.envrc|[._]netrc|\.pypirc"
    r"|\.git-credentials|kaggle\.json|\.(ssh|aws|kube|gnupg|mlops-infra)/.*)$",
    re.IGNORECASE,
)
SECRET_TEXTS = (
    rb"PRIVATE KEY( BLOCK)?-----(\s|\\[rn])+([A-Za-z0-9+/]{40}|Proc-Type)",
    rb"client-key-data\W+[A-Za-z0-9+/]{40}",
    rb"MLFLOW_TRACKING_PASSWORD\W+[0-9a-f]{48}",
    rb"AGE-SECRET-KEY-1[A-Z0-9]{50}",
)
NAME_OF_A_CREDENTIAL = re.compile(
    r"(?i)(KEY|TOKEN|SECRET|PASS(WORD|WD|PHRASE)?|PWD|CREDENTIAL|AUTH|COOKIE|(?<![A-Z])(PAT|PW))S?(?![A-Z])"
)
CREDENTIALS_TAG = "mlops.credentials"
"""The tag of a recipe whose `env` has credentials: the Secret that keeps them for `--again`, and then their names."""
CREDENTIALS_LABEL = "mlops/credentials"
"""The label of that Secret, with the id of the grant whose revocation deletes it."""
SETTINGS_TAG = "mlops.settings"
"""The tag of a run with those names of its `--env-file` whose values are ordinary settings, with commas between."""


def has_secret_text(content: bytes) -> bool:
    return any(re.search(pattern, content) for pattern in SECRET_TEXTS)
