"""A bucket of an S3-compatible store, through boto3.

boto3 is optional, because it needs 31 MB and most sites copy by SSH. Its keys come from cluster.yaml's secrets, never
from its own search in `~/.aws`. minio-py is tested less with other stores, and s3fs is based on boto as well.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import cached_property
from pathlib import Path
from typing import Any

from mlops_infra.app.backup.store import SUFFIX
from mlops_infra.core import Secret
from mlops_infra.errors import InfraError
from mlops_infra.model.references import referenced_path
from mlops_infra.model.sections.backup import S3Destination
from mlops_infra.operations.copy_commands import REVOKED

__all__ = ["S3CopyStore"]

_DELETE_LIMIT = 1000
"""Objects in one delete request: the limit of S3."""


class S3CopyStore:
    """A `CopyStore` in a bucket. The client is created at first use: its import takes a third of a second."""

    def __init__(self, name: str, place: S3Destination, access_key: Secret, secret_key: Secret, base: Path) -> None:
        self.name = name
        self._place = place
        self._keys = access_key, secret_key
        self._base = base

    def names(self) -> list[tuple[str, int]]:
        return self._ending_in(SUFFIX)

    def revoked(self) -> list[str]:
        return [name for name, _ in self._ending_in(REVOKED)]

    def _ending_in(self, suffix: str) -> list[tuple[str, int]]:
        prefix, found = self._place.prefix, []
        with self._explained("list its files"):
            pages = self._client.get_paginator("list_objects_v2").paginate(Bucket=self._place.bucket, Prefix=prefix)
            for page in pages:
                found += [(o["Key"].removeprefix(prefix), int(o["Size"])) for o in page.get("Contents", ())]
        return [(name, size) for name, size in found if "/" not in name and name.endswith(suffix)]

    def put(self, path: Path, digest: str) -> None:
        key = self._place.prefix + path.name
        with self._explained("write to it"):
            # The signature of each part contains its hash, so the store refuses damaged data.
            self._client.upload_file(str(path), self._place.bucket, key, ExtraArgs={"Metadata": {"sha256": digest}})
            there = self._client.head_object(Bucket=self._place.bucket, Key=key)
        if int(there["ContentLength"]) != path.stat().st_size:
            raise self._problem("write to it", f"{there['ContentLength']} of {path.stat().st_size} bytes arrived")

    def get(self, name: str, target: Path) -> None:
        with self._explained(f"read {name}"):
            self._client.download_file(self._place.bucket, self._place.prefix + name, str(target))

    def remove(self, names: Sequence[str]) -> None:
        for start in range(0, len(names), _DELETE_LIMIT):
            keys = [{"Key": self._place.prefix + name} for name in names[start : start + _DELETE_LIMIT]]
            with self._explained("remove from it"):
                done = self._client.delete_objects(Bucket=self._place.bucket, Delete={"Objects": keys, "Quiet": True})
            if errors := done.get("Errors"):
                raise self._problem("remove from it", f"{errors[0].get('Key')}: {errors[0].get('Code')}")

    @cached_property
    def _client(self) -> Any:
        try:
            import boto3  # a large package
            from botocore.config import Config

            from mlops_infra.app.backup.s3_tls import use_our_context
        except ModuleNotFoundError as error:
            raise InfraError(
                "copies to S3 need boto3, which is not installed",
                cause="It is an optional dependency.",
                remedy="In the checkout, run: uv tool install --reinstall --python 3.15 '.[s3]'",
            ) from error
        place = self._place
        client = boto3.client(
            "s3",
            endpoint_url=place.endpoint,
            region_name=place.region,
            aws_access_key_id=self._keys[0].reveal(),
            aws_secret_access_key=self._keys[1].reveal(),
            config=Config(
                connect_timeout=10,
                read_timeout=60,
                retries={"max_attempts": 3, "mode": "standard"},
                # Many other stores support neither the newer checksums nor bucket names as host names.
                request_checksum_calculation="when_required",
                response_checksum_validation="when_required",
                s3={"addressing_style": "path" if place.endpoint else "auto", "payload_signing_enabled": True},
            ),
        )
        use_our_context(client, str(referenced_path(self._base, place.ca_file)) if place.ca_file else None)
        return client

    @contextmanager
    def _explained(self, what: str) -> Iterator[None]:
        client = self._client  # raises where boto3 is missing
        del client
        from boto3.exceptions import Boto3Error
        from botocore.exceptions import BotoCoreError, ClientError

        try:
            yield
        except ClientError as error:
            code = str(error.response.get("Error", {}).get("Code", ""))
            raise self._problem(what, code) from error
        except (BotoCoreError, Boto3Error, OSError) as error:
            raise self._problem(what, str(error)) from error

    def _problem(self, what: str, details: str) -> InfraError:
        where = self._place.endpoint or "Amazon S3"
        cause = "The store is down or cannot be reached, or its address is wrong."
        # A status is the whole text, or in brackets. Other digits belong to a port, a size or a file's name.
        refusals = ("AccessDenied", "InvalidAccessKeyId", "SignatureDoesNotMatch", "(403)")
        if details == "403" or any(word in details for word in refusals):
            cause = "The keys are wrong, or lack the permission."
        elif "SSL validation failed" in details:
            cause = "The TLS handshake has failed. If the store has your company's CA, set its `ca_file`."
        elif details == "404" or "NoSuchBucket" in details or "(404)" in details:
            cause = "The bucket or the file does not exist. This program creates no buckets."
        return InfraError(
            f"the bucket {self._place.bucket} at {where}: cannot {what}",
            host=f"copy:{self.name}",
            details=details[:600],
            cause=cause,
            remedy=f"Check backup.copies[{self.name}] in cluster.yaml, then run: mlops-infra backup copy",
        )
