"""The workbench runs no pod. `plan.drift` finds its missing objects."""

from mlops_infra.doctor.check import Check

__all__ = ["CHECKS"]

CHECKS: dict[str, tuple[Check, ...]] = {}
