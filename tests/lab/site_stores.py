"""A site's own PostgreSQL and S3, with TLS by a private CA, on the bridge of the ML platform's lab."""

import json
import shutil
import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path

from ml_site import BRIDGE
from platform_lab import wait_for

from mlops_infra.mirror import default_directory
from mlops_infra.mirror.layout import MirrorLayout

PASSWORD = "it's a pass=word"


@contextmanager
def site_stores(lab):
    """Yields the keys of `ml` for them, and a function that counts MLflow's runs in that database."""
    home, programs = Path(tempfile.mkdtemp()), max(Path("/usr/lib/postgresql").glob("*/bin"))
    lab("--lab", "mirror", "build", "--with", "seaweedfs", timeout=3000)
    weed = MirrorLayout(default_directory()).products.newest("weed") / "weed"
    inside, owner = ["ip", "netns", "exec", f"lab{lab.instance}-net"], ["setpriv", "--reuid=nobody"]

    def run(*words, check=True, **options):
        return subprocess.run(words, cwd=home, capture_output=True, text=True, check=check, **options)

    def sql(text, check=True):
        return run(programs / "psql", "-At", "-h", home, "-U", "ml", "postgres", "-c", text, check=check).stdout

    names = ("-subj", "/CN=stores", "-addext", f"subjectAltName=IP:{BRIDGE}")
    run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", *names, "-keyout", "tls.key", "-out", "tls.crt")
    (home / "password").write_text(PASSWORD)
    login = {"name": "ml", "credentials": [{"accessKey": "ml", "secretKey": "s3-word"}], "actions": ["Admin"]}
    (home / "s3.json").write_text(json.dumps({"identities": [login]}))
    run("chown", "-R", "nobody", home)
    run(*owner, programs / "initdb", "-U", "ml", "--pwfile=password", "--locale=C.UTF-8", "data")
    (home / "data/pg_hba.conf").write_text("local all all trust\nhostssl all all all scram-sha-256\n")
    tls = (f"--ssl_cert_file={home}/tls.crt", f"--ssl_key_file={home}/tls.key")
    s3 = ("-s3", "-s3.config=s3.json", "-s3.cert.file=tls.crt", "-s3.key.file=tls.key", "-master.volumeSizeLimitMB=64")
    commands = (
        [*owner, programs / "postgres", "-D", "data", "-h", BRIDGE, "-k", home, "-l", *tls],
        [weed, "server", f"-ip={BRIDGE}", "-dir=.", "-volume.port=8081", "-volume.max=50", *s3],
    )
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    servers = [subprocess.Popen([*inside, *command], cwd=home, **quiet) for command in commands]
    try:
        wait_for(lambda: sql("select 1", check=False))
        create = (*inside, weed, "shell", f"-master={BRIDGE}:9333", f"-filer={BRIDGE}:8888")
        wait_for(lambda: "created bucket" in run(*create, input="s3.bucket.create -name site").stdout, 90, 2)
        ca = {"ca_file": str(home / "tls.crt")}
        database = {"address": BRIDGE, "name": "postgres", "user": "ml", "password": PASSWORD, **ca}
        keys = {"access_key": "ml", "secret_key": "s3-word"}
        store = {"endpoint": f"https://{BRIDGE}:8333", "bucket": "site", "prefix": "ml/", **keys, **ca}
        yield {"database": database, "s3": store}, lambda: int(sql("select count(*) from runs"))
    finally:
        for server in servers:
            server.send_signal(3)  # SIGQUIT: neither waits for its clients
            server.wait()
        shutil.rmtree(home)
