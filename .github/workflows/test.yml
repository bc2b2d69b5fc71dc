name: test

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    # The public sites change without a commit of ours.
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  unit:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: make test

  one-server:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Make the runner an ordinary server
        # Its Docker brings another containerd, and sshd refuses keys in a home that others may write to.
        run: |
          sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/local/.ghcup /opt/hostedtoolcache
          sudo apt-get purge -qy docker-ce containerd.io
          sudo rm -rf /etc/containerd /var/lib/containerd /var/lib/docker
          chmod go-w "$HOME"
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - name: Install a platform, and test it
        # The key of pkgs.k8s.io expired on 2026-12-29.
        run: python3 examples/one-server/prove.py --yes --set 'host.accept_expired_keys=[kubernetes]'
      - name: Show the report
        if: ${{ !cancelled() }}
        run: cat ~/mlops-proof/report.md >>"$GITHUB_STEP_SUMMARY"
