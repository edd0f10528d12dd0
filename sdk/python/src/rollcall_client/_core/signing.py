"""Signs registrations and deregistrations with the owner's key. Needs the extra `signing`."""

import base64
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from ..errors import SettingsError
from .limits import PEM_BYTES_MAX, read_file

SIGNED_AT = "signed_at_ms"
"""The metadata that makes a registration differ from one that its owner has withdrawn."""


class Signer:
    """Signs as `rollcall sign` does: Ed25519 over canonical JSON (RFC 8785)."""

    def __init__(self, path: Path) -> None:
        try:
            import rfc8785
            from cryptography.hazmat.primitives import serialization
            from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
        except ImportError as error:
            raise SettingsError('to sign, install "rollcall-client[signing]"') from error
        try:
            key = serialization.load_pem_private_key(read_file(path, PEM_BYTES_MAX), password=None)
        except (OSError, TypeError, ValueError) as error:
            raise SettingsError(f"cannot read the signing key {path}: {error}") from error
        if not isinstance(key, Ed25519PrivateKey):
            raise SettingsError(f"the signing key {path} is not an Ed25519 key")
        self._key = key
        self._canonical = rfc8785.dumps
        public = key.public_key().public_bytes(serialization.Encoding.Raw, serialization.PublicFormat.Raw)
        self._public_key = _text(public)

    def registration(self, document: Mapping[str, Any]) -> dict[str, Any]:
        """Returns the document with public key and signature. The signature covers everything else."""
        signed = {name: value for name, value in document.items() if name != "signature" and value is not None}
        signed["public_key"] = self._public_key
        return {**signed, "signature": self._sign(signed)}

    def deregistration(self, service: Mapping[str, Any]) -> str | None:
        """Returns the signature that removes this instance. None if its registration is not signed."""
        if not (service.get("owner") and service.get("signature")):
            return None
        return self._sign(
            {
                "action": "deregister",
                "id": service["id"],
                "owner": service["owner"],
                "registration_signature": service["signature"],
            }
        )

    def _sign(self, statement: Mapping[str, Any]) -> str:
        return _text(self._key.sign(self._canonical(dict(statement))))


def stamped(document: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the registration with the present time in its metadata."""
    return {**document, "metadata": {**(document.get("metadata") or {}), SIGNED_AT: time.time_ns() // 1_000_000}}


def _text(data: bytes) -> str:
    return base64.b64encode(data).decode("ascii")
