"""Files with secrets stop a command, and ordinary files do not. All values here are made up."""

import re

import pytest

from mlops_infra.client.api import EndpointOptions, InfraError, Options
from mlops_infra.client.project import secret_leaks, tree_files
from mlops_infra.client.project.secret_texts import is_likely_secret
from mlops_infra.client.project.tree import read_tree
from mlops_infra.client.runs.exec_secrets import refuse_leaks_in_changes
from mlops_infra.client.runs.prepare import submission_of_tree

TOKEN = "hf_0123456789abcdefghijklmnopqrstuvwx"
CERTIFICATE = "-----BEGIN CERTIFICATE-----\n" + "MIIB4aF9" * 8 + "\n-----END CERTIFICATE-----\n"
SECRET_FILES = {
    ".streamlit/secrets.toml": 'db_password = "made-up-password"\n',
    "app/secrets.toml": f'[hub]\nmine = "{TOKEN}"\n',
    "config/secrets.prod.yaml": "db:\n  url: postgres://app:hunter2@db/app\n",
    "conf/local/credentials.yml": "s3:\n  aws_secret_access_key: hunter2  # of the team\n",
    "credentials.json": '{"user":"ada","password":"hunter2"}',
    "client_secret_1.apps.googleusercontent.com.json": '{"installed": {"client_secret": "GOCSPX-made-up"}}',
    "secrets.py": 'API_KEY: str = "hunter2"\n',
    "secrets/db": "hunter2\n",
    "hf_token.txt": f"{TOKEN}\r\n".encode("utf-16"),
    "config/master.key": "0a1b2c3d" * 4,
    "api_key": "aHVudGVyMg==\n",
    ".npmrc": "//registry.npmjs.org/:_authToken=npm_made-up\n",
    ".pgpass": "db:5432:*:ada:hunter2\n",
    ".docker/config.json": '{"auths": {"hub": {"auth": "YWRhOmh1bnRlcjI="}}}',
    ".dvc/config.local": "['remote \"s3\"']\n    secret_access_key = hunter2\n",
    "prod.tfvars": 'db_password = "hunter2"\n',
    ".env_prod": "export DB_PASSWORD=hunter2\n",
    "ada_accessKeys.csv": "Access key ID,Secret access key\nAKIAMADEUP,bWFkZS11cA\n",
    "ada_credentials.csv": "User name,Password,Console sign-in URL\nada,hunter2,https://aws.test\n",
    "openai_key.txt": f"{TOKEN}\n",
    ".wandb_key": "0a1b2c3d" * 5,
    "service.keytab": b"\x05\x02\x00",
}
ORDINARY_FILES = {
    "secrets.example.toml": 'password = "hunter2"\n',
    "tests/test_credentials.py": 'password = "hunter2"\n',
    "secrets.toml.sample": 'password = "hunter2"\n',
    ".streamlit/secrets.toml": 'password = ""\napi_key = "your-key"\ntoken = "<TOKEN>"\n# secret = "hunter2"\n',
    "chart/secrets.yaml": "kind: Secret\ndata:\n  password: {{ .Values.password | b64enc }}\n  token: ${TOKEN}\n",
    "k8s/secret.yaml": "existingSecret: db\nsecretKeyRef:\n  name: db\n  key: password\n",
    "sops/secrets.yaml": "password: ENC[AES256_GCM,data:aHVudGVy]\n",
    "lib/secrets.py": 'token = os.environ["TOKEN"]\npassword: str\nlogin(password=password)\nTOKEN = "HF_TOKEN"\n',
    "credentials.yml": "secrets:\n  password:\n  region: eu-central-1\n  model: meta-llama/Llama-3.1-8B-Instruct\n",
    "config.yaml": "eos_token: end\nmetric_key: val_loss\n",
    "credentials.csv": "name,degree\nAda,PhD\n",
    "answer_key.txt": "ABDCABDC\n",
    "token.txt": "the\nof\nand\n",
    "token.json": '{"pad_token": "[PAD]", "token": null, "eos_token": "</s>"}',
    "ca.crt": CERTIFICATE,
    "secrets/ca.pem": CERTIFICATE,
    "secrets/README.md": "password: ask Ada\n",
    "public.key": CERTIFICATE.replace("CERTIFICATE", "PUBLIC KEY"),
    "truststore.jks": b"\xfe\xed",
    ".npmrc": "registry=https://registry.npmjs.org/\n//registry.npmjs.org/:_authToken=${NPM_TOKEN}\n",
    "prod.tfvars": 'region = "eu-central-1"\n',
}


def prepare(client, **options):
    return client.prepare_run(["python", "train.py"], Options(image="debian", **options), again="", resume="")


def refusal(action, *arguments, **options):
    with pytest.raises(InfraError, match="Nothing was sent") as caught:
        action(*arguments, **options)
    return caught.value


def test_each_usual_file_of_secrets_is_named_without_its_values(client, write):
    write(SECRET_FILES)
    error = refusal(prepare, client)
    assert {line.split()[0] for line in error.details.splitlines()} == SECRET_FILES.keys()
    assert "hunter2" not in error.brief + error.details + error.remedy


def test_settings_templates_and_certificates_are_sent_and_dot_env_is_left_out(client, write, monkeypatch):
    monkeypatch.setenv("CA", CERTIFICATE)
    settings = "POSTGRES_PASSWORD=postgres\nSECRET_KEY=dev-secret-key\nMODEL=bert-base-uncased\n"
    write({**ORDINARY_FILES, ".env": f"{settings}HF_TOKEN={TOKEN}\n", ".env.example": settings})
    sent = prepare(client, env={"METRIC_KEY": "val_loss"}, env_files=[".env"], secrets=["CA"]).code.files
    assert set(sent) == {*ORDINARY_FILES, ".env.example"}


@pytest.mark.parametrize(
    ("name", "value", "is_secret"),
    [
        ("HF_TOKEN", "hf_QwErTyUiOpAsDfGhJkLzXcVbNmQwErTy", True),
        ("DB_PASSWORD", "Tr0ub4dor&3", True),
        ("SERVICE_KEY", "123e4567-e89b-12d3-a456-426614174000", True),
        ("DATABASE_URL", "postgres://app:Tr0ub4dor@db/app", True),
        ("DATABASE_URL", "postgres://postgres:postgres@db/app", False),
        ("METRIC_KEY", "eval_f1_macro_top5", False),
        ("S3_KEY", "datasets/2024/part-00001/train_split_v2", False),
        ("EOS_TOKEN", "<|endoftext|>", False),
        ("RUN_ID", "0a1b2c3d" * 4, False),
        ("GOOGLE_APPLICATION_CREDENTIALS", "/data/key.json", False),
    ],
)
def test_a_variable_counts_as_a_secret_only_by_its_name_and_value_together(name, value, is_secret):
    assert is_likely_secret(name, value) == is_secret


@pytest.mark.parametrize("source", ["shell", "team", "env", "env file"])
@pytest.mark.parametrize("content", [f"hub: {TOKEN}\n", f"hub: {TOKEN}".encode("utf-16")], ids=["UTF-8", "UTF-16"])
def test_a_file_with_the_value_of_a_secret_stops_the_run(client, write, monkeypatch, source, content):
    write({"settings.yaml": content, "own.vars": f"HF_TOKEN={TOKEN}\n"})
    monkeypatch.setenv("HF_TOKEN", TOKEN if source == "shell" else "")
    client.set_secret("HF_TOKEN", TOKEN)
    options = {"env": {"env": {"HF_TOKEN": TOKEN}}, "env file": {"env_files": ["own.vars"]}}
    error = refusal(prepare, client, **options.get(source, {"secrets": ["HF_TOKEN"]}))
    assert "settings.yaml has the value of HF_TOKEN" in error.details


@pytest.mark.parametrize("name", ["secrets.toml", "a [1]/*/secrets.toml", "inner/secrets.toml", "lib/b/secrets.toml"])
@pytest.mark.parametrize("is_sent", [False, True])
def test_the_printed_line_omits_or_sends_the_file(client, write, git, name, is_sent):
    root = write({name: 'password = "hunter2"', "inner/.mlopsignore": "!*.toml\n", "lib/module.py": ""})
    git(root / "lib", "init")
    git(root, "init")
    found = re.search("Add a line to (.*?): (.*?) omits the file, and (.*?) sends it", refusal(prepare, client).remedy)
    with (root / found[1]).open("a") as file:
        file.write(found[3] if is_sent else found[2])
    assert (name in prepare(client).code.files) == is_sent


def test_a_link_with_a_usual_name_stops_its_target(client, write, tmp_path):
    write({"prod.toml": 'password = "hunter2"', "secrets.toml": tmp_path / "project/prod.toml"})
    assert refusal(prepare, client).details.startswith("prod.toml ")


def test_a_kept_secret_of_an_endpoint_is_found(platform, client, write, monkeypatch):
    monkeypatch.setenv("HF_TOKEN", TOKEN)
    endpoint = EndpointOptions(name="shop", port=8000)
    version = client.prepare_version(["server"], endpoint, Options(image="debian", secrets=["HF_TOKEN"]), resume="")
    platform.kubernetes("POST", "deployments", version.plan().serving["deployments"])
    secret = {"kind": "Secret", "metadata": {"name": f"version-{version.submission.id}"}}
    platform.kubernetes("POST", "secrets", secret | {"stringData": {"HF_TOKEN": TOKEN}})
    monkeypatch.delenv("HF_TOKEN")
    write({"notes": TOKEN})
    refusal(client.prepare_version, ["server"], EndpointOptions(name="shop", keep=True), Options(), resume="")


def test_exec_stops_only_for_changed_files_and_knows_the_notebooks_secrets(platform, client, write, monkeypatch):
    root = write({"train.py": ""})
    monkeypatch.setenv("DATABASE", "opensesame")
    recipe = Options(image="debian", secrets=["DATABASE"]).recipe("notebook", ["jupyter"])
    notebook = submission_of_tree(client.session, recipe, [], root, print)
    notebook.start()
    tree = read_tree(write({"notes": "opensesame", "secrets.toml": 'password = "hunter2"'}))
    error = refusal(refuse_leaks_in_changes, client.session, notebook.id, tree, ["notes"])
    assert error.details == "notes has the value of DATABASE"


def test_a_large_file_is_searched_across_its_parts_and_only_once(write, tmp_path, monkeypatch):
    def refuse(**secrets):
        tree = read_tree(root, memory=tmp_path / "memory")
        secret_leaks.refuse_leaks(tree, tree.files, secrets)

    monkeypatch.setattr(tree_files, "_RECENT", -(10**9))
    monkeypatch.setattr(secret_leaks, "_READ_AT_ONCE", 2**21)
    root = write({"data": "." * (2**21 - 5) + TOKEN})
    refuse(OTHER=b"another value")
    refusal(refuse, HF_TOKEN=TOKEN.encode())
    monkeypatch.setattr(tree_files.Files, "read", None)
    refuse(OTHER=b"another value")
