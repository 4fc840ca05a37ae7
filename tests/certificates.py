"""Creating TLS certificates with the openssl command.

These options work with OpenSSL and with LibreSSL, which macOS ships under the same name.
"""

from tests.helpers import run_program

CURVE = ["-pkeyopt", "ec_paramgen_curve:P-256", "-pkeyopt", "ec_param_enc:named_curve"]


def openssl(folder, *arguments):
    return run_program("openssl", *arguments, cwd=folder)


def make_authority(folder):
    """Create a CA in `folder`: ca.crt and ca.key."""
    extensions = ["basicConstraints=critical,CA:true", "keyUsage=critical,keyCertSign"]
    _issue(folder, "ca", extensions, "-signkey", "ca.key")


def make_certificate(folder, name, valid_days=30, hosts="DNS:localhost,IP:127.0.0.1"):
    """Create a certificate signed by the CA: NAME.crt and NAME.key."""
    extensions = [
        f"subjectAltName={hosts}",
        "extendedKeyUsage=serverAuth,clientAuth",
        "authorityKeyIdentifier=keyid",
    ]
    authority = ["-CA", "ca.crt", "-CAkey", "ca.key", "-CAcreateserial"]
    _issue(folder, name, extensions, *authority, "-days", valid_days)


def _issue(folder, name, extensions, *signing_options):
    (folder / f"{name}.ext").write_text("\n".join(["subjectKeyIdentifier=hash", *extensions]))
    files = ["-keyout", f"{name}.key", "-out", f"{name}.csr"]
    openssl(folder, "req", "-newkey", "ec", *CURVE, "-nodes", "-subj", f"/CN={name}", *files)
    (folder / f"{name}.key").chmod(0o600)  # LibreSSL leaves it readable
    files = ["-in", f"{name}.csr", "-extfile", f"{name}.ext", "-out", f"{name}.crt"]
    openssl(folder, "x509", "-req", "-sha256", *signing_options, *files)
