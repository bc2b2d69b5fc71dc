"""The data types of the engine: values only, no I/O."""

from typing import TYPE_CHECKING

from mlops_infra.aliases import former_name
from mlops_infra.core.address import bracketed, https_url
from mlops_infra.core.change import Action, Change, Handler, Kind, PutFile, Resource, Shell
from mlops_infra.core.closure import closure_of
from mlops_infra.core.event import Activity, Emit, Event, EventKind, Outcome, StepResult
from mlops_infra.core.facts import ABSENT, UNKNOWN, Absent, Facts, Unknown, Unreadable
from mlops_infra.core.operation import Input, Inputs, Operation, OperationState, OperationStatus, Script
from mlops_infra.core.phase import API, FailurePolicy, Phase, Rollout, Step, StepId
from mlops_infra.core.plan import HostProblem, Plan, PlannedOperation, PlannedStep
from mlops_infra.core.probe import (
    ApiList,
    ApiObject,
    Command,
    CommandFact,
    KernelFeature,
    Package,
    PackageFact,
    Probe,
    ReadLink,
    ReadText,
    Sha256,
    Stat,
    StatFact,
    Swaps,
    Sysctl,
    System,
    SystemFact,
    Unit,
    UnitFact,
)
from mlops_infra.core.secret import MASK, SHAPES, Secret
from mlops_infra.core.text import to_bytes
from mlops_infra.core.time_limits import IF_SLOW, SCALE, SCALE_VARIABLE, Scaled, scaled

__all__ = [
    "ABSENT",
    "API",
    "IF_SLOW",
    "MASK",
    "SCALE",
    "SCALE_VARIABLE",
    "SHAPES",
    "UNKNOWN",
    "Absent",
    "Action",
    "Activity",
    "ApiList",
    "ApiObject",
    "Change",
    "Command",
    "CommandFact",
    "Emit",
    "Event",
    "EventKind",
    "Facts",
    "FailurePolicy",
    "Handler",
    "HostProblem",
    "Input",
    "Inputs",
    "KernelFeature",
    "Kind",
    "Operation",
    "OperationState",
    "OperationStatus",
    "Outcome",
    "Package",
    "PackageFact",
    "Phase",
    "Plan",
    "PlannedOperation",
    "PlannedStep",
    "Probe",
    "PutFile",
    "ReadLink",
    "ReadText",
    "Resource",
    "Rollout",
    "Scaled",
    "Script",
    "Secret",
    "Sha256",
    "Shell",
    "Stat",
    "StatFact",
    "Step",
    "StepId",
    "StepResult",
    "Swaps",
    "Sysctl",
    "System",
    "SystemFact",
    "Unit",
    "UnitFact",
    "Unknown",
    "Unreadable",
    "bracketed",
    "closure_of",
    "https_url",
    "scaled",
    "to_bytes",
]

if not TYPE_CHECKING:  # mypy would accept every name
    __getattr__ = former_name(__name__)
