"""Words for a version that can't work."""

import runpy
import unittest
from unittest.mock import patch

from switchboard_service import TokenSigner, _connections, _versions


class Versions(unittest.TestCase):
    def test_an_old_dependency_is_named_at_import(self) -> None:
        for target, version in ("httpx.__version__", "0.9.5"), ("websockets.version.version", "10.4"):
            with patch(target, version), self.assertRaisesRegex(ImportError, f"or newer, but this is .* {version}"):
                runpy.run_path(_versions.__file__)

    def test_an_unknown_or_a_later_version_passes(self) -> None:
        for version in "unknown", "0.21.0", "0.100.dev1":
            with patch("httpx.__version__", version):
                runpy.run_path(_versions.__file__)

    def test_an_httpx_with_other_internals_is_named_at_import(self) -> None:
        for transport in "httpx.HTTPTransport", "httpx.AsyncHTTPTransport":
            with patch(f"{transport}.__init__", return_value=None), self.assertRaisesRegex(ImportError, "with httpx"):
                runpy.run_path(_connections.__file__, run_name="switchboard_service.copy")

    def test_only_a_signer_needs_a_recent_pyjwt(self) -> None:
        with patch("jwt.__version__", "1.7.1"), self.assertRaisesRegex(ImportError, "PyJWT 2 or newer"):
            TokenSigner(secret=bytes(32))
