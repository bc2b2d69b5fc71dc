"""Spares the server work on uploads. A checkpoint arrives as hundreds of packs, on nodes that are busy training."""

from pathlib import Path
from typing import Any

from mlflow.store.artifact.s3_artifact_repo import S3ArtifactRepository
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from mlops_infra.pod.snapshots.snapshot import PACK_SIZE

_GATHERED = 2**21


def gathered(mlflow: ASGIApp) -> ASGIApp:
    """Passes a body on in large parts. Each part goes through five middlewares of MLflow, and then to a thread."""

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        # Outside the function, because MLflow may cancel a call that has received some parts.
        parts: list[bytes] = []

        async def receive_more() -> Message:
            while (message := await receive())["type"] == "http.request":
                parts.append(message.get("body", b""))
                if not message.get("more_body") or len(parts) > 256 or sum(map(len, parts)) >= _GATHERED:
                    message = {**message, "body": b"".join(parts)}
                    parts.clear()
                    break
            return message

        await mlflow(scope, receive_more if scope.get("method") == "PUT" else receive, send)

    return app


def store_packs_whole() -> None:
    """Sends a pack in one request. boto3 would start threads for each file, and send a pack in four."""
    upload = S3ArtifactRepository._upload_file

    def upload_at_once(self: S3ArtifactRepository, s3_client: Any, local_file: str, bucket: str, key: str) -> None:
        if Path(local_file).stat().st_size > PACK_SIZE:
            upload(self, s3_client, local_file, bucket, key)
            return
        with Path(local_file).open("rb") as content:
            s3_client.put_object(Bucket=bucket, Key=key, Body=content, **self._get_upload_extra_args(local_file))

    S3ArtifactRepository._upload_file = upload_at_once
