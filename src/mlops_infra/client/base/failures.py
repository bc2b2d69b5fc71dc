"""Turns the failure of a request or of a file into an error with a remedy."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from mlops_infra.client.base.api_server import ApiServer, has_proxy_variable, proxy_hint
from mlops_infra.client.base.login import NEW_GRANT, current
from mlops_infra.errors import InfraError, UnreachableError
from mlops_infra.pod.common.notes import how_to_free_room, why_full
from mlops_infra.pod.common.web import RequestError
from mlops_infra.pod.contract.store_room import StoreRoom


@contextmanager
def explaining() -> Iterator[None]:
    """Raises InfraError in place of such a failure. This can also decorate a function."""
    try:
        yield
    except (RequestError, OSError) as error:
        if explanation := explained(error):
            raise explanation from error
        raise


def explained(error: Exception) -> InfraError | None:
    """Returns None for an error that neither MLflow nor a file has caused."""
    if isinstance(error, OSError) and error.filename:
        return InfraError(f"{error.filename}: {error.strerror}")
    if not isinstance(error, RequestError):
        return None
    if "CERTIFICATE_VERIFY_FAILED" in error.message:
        remedy = "If your site has its own CA: mlops login FILE --ca CA-FILE"
        return InfraError(f"The certificate of {error.url} is not trusted", details=error.message, remedy=remedy)
    if (room := StoreRoom.of_refusal(error.message)).disk:
        remedy = how_to_free_room(why_full(room))
        return InfraError(f"The disk of {room.disk} is full, so nothing can be stored", remedy=remedy)
    if "store is full" in error.message:
        remedy = "Ask your administrator to run `mlops-infra ml status`, and try again when there is free space."
        return InfraError("The object store is full", details=error.message, remedy=remedy)
    if "storage is full" in error.message:
        return InfraError("The team's storage is full", details=error.message, remedy="mlops usage")
    if 0 < error.status < 500:
        remedy = NEW_GRANT if error.status in (401, 403) else ""
        return InfraError("MLflow rejected the request", details=error.message, remedy=remedy)
    remedy = "Try again."
    if has_proxy_variable():
        with suppress(InfraError):  # `mlops login` may not have stored a login yet.
            login = current()
            remedy += proxy_hint(login, ApiServer.of(login))
    remedy += " If your network and DNS work, ask your administrator to run `mlops-infra ml status`."
    return UnreachableError(f"MLflow at {error.url} does not answer", details=error.message, remedy=remedy)
