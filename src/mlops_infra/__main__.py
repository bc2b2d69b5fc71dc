"""`python -m mlops_infra`."""

from mlops_infra.cli.main import main

if __name__ == "__main__":
    main()
