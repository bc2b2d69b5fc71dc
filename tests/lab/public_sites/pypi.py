"""PyPI, with the packages that `mirror add` has stored: the index on one host, and the files on another."""

import re
import zipfile
from datetime import UTC, datetime
from functools import cache
from html import escape
from urllib.parse import quote

from packaging.utils import canonicalize_name

from mlops_infra.mirror.cache import sha256_file
from public_sites.answer import Answer, as_json, file_below, redirect

HOSTS = ("pypi.org", "files.pythonhosted.org")
_JSON = "application/vnd.pypi.simple.v1+json"


def answer(folder, host, path, headers):
    """The folder is read at each request, so packages can be added while the stand-in runs."""
    if host == "files.pythonhosted.org":
        return _file(folder, path)
    asked = re.fullmatch(r"/simple/([\w.-]+)/?", path)
    if not asked:
        return Answer(404)
    name = canonicalize_name(asked[1])
    if path != f"/simple/{name}/":
        return redirect(301, f"https://pypi.org/simple/{name}/")
    files = [_entry(file) for file in sorted((folder / name).glob("[!.]*"))]
    if not files:
        return Answer(404)
    if _JSON in headers.get("Accept", ""):
        return as_json(200, {"meta": {"api-version": "1.0"}, "name": name, "files": files}, {"Content-Type": _JSON})
    return Answer(200, "".join(("<!DOCTYPE html>\n", *map(_link, files))).encode(), {"Content-Type": "text/html"})


def _file(folder, path):
    asked = re.fullmatch(r"/packages/\w\w/\w\w/\w{60}/([\w.+!-]+?)(\.metadata)?", path)
    file = next(folder.glob(f"*/{asked[1]}"), None) if asked else None
    if file is None:
        return Answer(404)
    if asked[2]:
        return Answer(200, _metadata(file))
    return file_below(file.parent, file.name)


def _metadata(file):
    """Returns the METADATA of a wheel (PEP 658), and nothing for an sdist."""
    if file.suffix != ".whl":
        return b""
    with zipfile.ZipFile(file) as wheel:
        return wheel.read(next(name for name in wheel.namelist() if re.fullmatch(r"[^/]+\.dist-info/METADATA", name)))


@cache
def _entry(file):
    digest = sha256_file(file)
    python = re.search(rb"(?m)^Requires-Python: *(.*\S)", _metadata(file))
    return {
        "filename": file.name,
        "url": f"https://files.pythonhosted.org/packages/{digest[:2]}/{digest[2:4]}/{digest[4:]}/{quote(file.name)}",
        "hashes": {"sha256": digest},
        "requires-python": python[1].decode() if python else None,
        "core-metadata": file.suffix == ".whl",
        "upload-time": f"{datetime.fromtimestamp(file.stat().st_mtime, UTC):%FT%TZ}",
    }


def _link(entry):
    attributes = f'href="{entry["url"]}#sha256={entry["hashes"]["sha256"]}"'
    if entry["requires-python"]:
        attributes += f' data-requires-python="{escape(entry["requires-python"])}"'
    if entry["core-metadata"]:
        attributes += ' data-core-metadata="true"'
    return f"<a {attributes}>{entry['filename']}</a><br>\n"
