"""Checks of etcd."""

from mlops_infra.doctor.checks.etcd.database import ALARM, CONSISTENCY, FSYNC, SIZE, SPACE
from mlops_infra.doctor.checks.etcd.members import DATA, LAG, LEADER, MEMBER, MEMBERS, QUORUM, REMOVED, VERSION

__all__ = [
    "ALARM",
    "CONSISTENCY",
    "DATA",
    "FSYNC",
    "LAG",
    "LEADER",
    "MEMBER",
    "MEMBERS",
    "QUORUM",
    "REMOVED",
    "SIZE",
    "SPACE",
    "VERSION",
]
