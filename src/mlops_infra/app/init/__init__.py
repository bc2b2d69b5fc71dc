"""`init`: writes a new cluster.yaml from answers, an Ansible inventory or a running cluster."""
