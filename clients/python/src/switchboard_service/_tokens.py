"""Tokens for clients, as JWTs."""

import math
import time
from collections.abc import Iterable, Mapping
from typing import Any, Literal, NamedTuple

import jwt

from ._encoding import Encoder, Json, listed, plain, present
from ._secret_file import secrets_in
from ._users import UserId, user_name, user_names
from ._versions import require

SECRET_BYTES_MIN = 32
"""Shortest secret that a gateway accepts."""

TTL_MAX = 400 * 86_400
"""Longest lifetime that a gateway accepts: 400 days."""


class _SigningKey(NamedTuple):
    algorithm: str
    key: Any


class TokenSigner:
    """Issuer of tokens. It needs no connection to the cluster."""

    def __init__(
        self,
        *,
        secret: str | bytes | None = None,
        private_key: str | bytes | None = None,
        key_id: str | None = None,
        app: str | None = None,
        audience: str | None = None,
        issuer: str | None = None,
        encoder: Encoder | None = None,
    ) -> None:
        """Takes the `secret` of the gateways or of the `app`, or a `private_key` in PEM: RSA,
        P-256, P-384 or Ed25519. A `secret` that is text with a line break is the content of a
        secret file, whose first secret signs. `key_id` is the `kid` in a key set. `encoder`
        replaces values in `meta` that JSON lacks."""
        require("PyJWT", getattr(jwt, "__version__", None), "2")

        self._algorithm, self._key = _signing_key(secret, private_key)
        self._key_texts = secret, private_key
        self._header = present({"kid": key_id})
        self._claims = {"app": app, "aud": audience, "iss": issuer}
        self._encoder = encoder

    def __getstate__(self) -> Json:
        # A parsed private key can't be pickled.
        return vars(self) | {"_key": None}

    def __setstate__(self, state: Json) -> None:
        vars(self).update(state)
        self._algorithm, self._key = _signing_key(*self._key_texts)

    def connection(
        self,
        user: UserId,
        *,
        ttl: float = 3600,
        topics: Iterable[str] | None = None,
        subscribe: Iterable[str] | None = None,
        publish: Iterable[str] | None = None,
        follow: Iterable[UserId] | None = None,
        presence: bool | Iterable[str] = False,
        device: str | None = None,
        meta: Mapping[str, object] | None = None,
        policy: Literal["multi", "newest_wins", "oldest_wins"] | None = None,
        per: Literal["user", "device"] | None = None,
        handover: Literal["wait", "immediate"] | None = None,
        max: int | None = None,  # noqa: A002
    ) -> str:
        """Token with which a user connects for `ttl` seconds, at most 400 days. The connection
        starts with `topics`. `subscribe`, `publish` and `presence` are patterns of topics, and
        `follow` has patterns of users. `presence=True` covers all topics of the client. Without
        `presence`, the client neither sees presence nor sets a status."""
        lists = {"topics": topics, "subscribe": subscribe, "publish": publish, "follow": user_names(follow)}
        rights = {claim: listed(names) for claim, names in lists.items()}
        limits = {"policy": policy, "per": per, "handover": handover, "max": max}
        metadata = None if meta is None else plain(dict(meta), self._encoder)
        visible = (presence or None) if isinstance(presence, bool) else listed(presence)
        return self._sign(user, ttl, {"presence": visible, "device": device, "meta": metadata, **rights, **limits})

    def subscription(self, user: UserId, topic: str, *, ttl: float = 300, presence: bool = False) -> str:
        """Token with which a connected user subscribes to exactly this topic, and with `presence`
        sees who else is there. It opens no connection."""
        if not isinstance(presence, bool):
            raise TypeError("presence: True or False")
        # Without this claim, the token would open a connection.
        if not isinstance(topic, str) or not topic:
            raise ValueError("topic: missing or empty")

        return self._sign(user, ttl, {"topic": topic, "presence": presence or None})

    def _sign(self, user: UserId, ttl: float, rights: Json) -> str:
        if not (name := user_name(user)):
            raise ValueError("user: missing or empty")
        if ttl > TTL_MAX:
            raise ValueError("ttl: gateways accept at most 400 days; choose a shorter lifetime")

        subject = user if type(user) is int and user.bit_length() < 64 else name
        # Without `iat`, a gateway refuses every token of a user who was once logged out.
        now = math.floor(time.time() * 1000) / 1000
        claims = present({"sub": subject, "iat": now, "exp": math.ceil(now + ttl), **self._claims, **rights})
        return jwt.encode(claims, self._key, self._algorithm, self._header)


def escape_pattern(text: UserId) -> str:
    """Pattern that matches exactly this text. Use it for every name that goes into a pattern."""
    text = user_name(text)
    if "{user}" in text:
        raise ValueError("no pattern matches the text {user} itself")
    return text.replace("\\", "\\\\").replace("*", "\\*")


def _signing_key(secret: str | bytes | None, private_key: str | bytes | None) -> _SigningKey:
    if private_key and not secret:
        return _private_key(_bytes(private_key))

    if private_key or not secret:
        raise ValueError("secret, private_key: exactly one of them is needed")
    return _SigningKey("HS256", secrets_in("secret", secret, SECRET_BYTES_MIN)[0])


def _private_key(pem: bytes) -> _SigningKey:
    # Only the extra `crypto` installs this package.
    from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
    from cryptography.hazmat.primitives.serialization import load_pem_private_key

    match key := load_pem_private_key(pem, password=None):
        case rsa.RSAPrivateKey():
            return _SigningKey("RS256", key)
        case ec.EllipticCurvePrivateKey(curve=ec.SECP256R1()):
            return _SigningKey("ES256", key)
        case ec.EllipticCurvePrivateKey(curve=ec.SECP384R1()):
            return _SigningKey("ES384", key)
        case ed25519.Ed25519PrivateKey():
            return _SigningKey("EdDSA", key)
    raise ValueError("private_key: gateways accept no key of this type")


def _bytes(text: str | bytes) -> bytes:
    return text.encode() if isinstance(text, str) else text
