"""The layers with a Python in /usr/local, as in the official images of Python. They lie on buildpack_deps.py's layer.

The Pythons are conda-forge's, without the packages that they depend on. So they use Debian's OpenSSL, SQLite and other
libraries, like the official ones, and their RPATH finds nothing that could hide a library of Debian from a wheel.
"""

from __future__ import annotations

import json
import re
import zipfile
from pathlib import Path

from mlops_infra.builds.buildpack_deps import remove
from mlops_infra.builds.conda import unpack_from_conda
from mlops_infra.mirror.cache import Cache, sha256_file
from mlops_infra.mirror.debian import image_packages
from mlops_infra.mirror.oci import Layer, layer_of_tree
from mlops_infra.mirror.programs import run
from mlops_infra.mirror.progress import Say

__all__ = ["DEBIAN_PYTHON", "PYTHONS", "conda_python_layer", "debian_python_layer"]

PYTHONS = {
    "3.10": ("python-3.10.22-h267e890_0_cpython", "819fa140a71ab005c448bf164eb182f91610b50f0bffca5b0b94cb6773c5e2f4"),
    "3.11": ("python-3.11.16-h8ab3286_0_cpython", "16bf00ae05ca86a6dd4ecb19afc238a8c07e09efba9147e2c8b5b9ebd1e12e39"),
    "3.12": ("python-3.12.14-h8ab3286_1_cpython", "9ea40fd91c6e563cd4e128b1062b56ecbcdbfe4d87a45823999db280dd4dc4d2"),
    "3.13": ("python-3.13.15-hb101c97_101_cp313", "b7c23d7446502a267f341b27e6820d5e2d53e78c61e721f4af713168ee544cb2"),
    "3.14": ("python-3.14.7-h399a421_100_cp314", "ee59fa05898243b9a068476f4bed9461abef4487ebcdc094f569c4c47dc4a732"),
}
"""The package of each minor release, and its sha256 from the index of the channel."""
DEBIAN_PYTHON = "3.13"
_MPDEC = ("libmpdec-4.0.0-hb03c661_2", "46820b4a835e175940ae20bec00fdddaff804cda27a1408ab1b95e77a2196437")
"""The library of `decimal` from Python 3.13 on, which Debian 13 does not have."""
_DEBIAN_NAMES = {"libtinfow.so.6": "libtinfo.so.6", "libcrypt.so.2": "libcrypt.so.1"}
"""The libraries that conda-forge names differently from Debian."""
_PREFIX = b"/usr/local"
_UNUSED = (
    # conda's own files
    "info", "share", "compiler_compat", "bin/python3.1", "lib/python3.1", "lib/python3.*/site-packages/*.pth",
    "lib/python3.*/_sysconfigdata*conda*", "lib/python3.*/*.orig",
    # what the official images lack
    "**/__pycache__", "lib/python3.*/**/test", "lib/python3.*/**/tests", "lib/python3.*/**/idle_test",
    "lib/python3.*/lib-dynload/nis.*",
    # a second copy of the interpreter, for programs that embed it
    "lib/libpython*",
)  # fmt: skip
_CONDA_FLAGS = re.compile(
    rb"-B /usr/local/[\w/]*compiler_compat|-Wl,-rpath(-link)?,/usr/local/lib\b|-Wl,--allow-shlib-undefined"
    # sysconfig's data has long values as several literals, so a flag and its argument can be on two lines.
    rb"|-isystem ('\s+')?/usr/local/include\b"
)
_PIP = "#!/usr/local/bin/python3\nimport sys\nfrom pip._internal.cli.main import main\nsys.exit(main())\n"


def conda_python_layer(minor: str, cache: Cache) -> Layer:
    """The layer with conda-forge's Python of a minor release, such as 3.12. Raises ArtifactError."""
    packages = (PYTHONS[minor], _MPDEC)

    def fill(root: Path) -> None:
        prefix = root / "usr/local"
        prefix.mkdir(parents=True)
        for file, sha256 in packages:
            unpack_from_conda(file, sha256, prefix, cache)
            _relocate(prefix)
        remove(prefix, _UNUSED)
        for name, debian_name in _DEBIAN_NAMES.items():
            (prefix / "lib" / name).symlink_to(f"/usr/lib/x86_64-linux-gnu/{debian_name}")
        (prefix / "bin/python-config").symlink_to("python3-config")
        library = prefix / f"lib/python{minor}"
        _install_pip(library / "ensurepip/_bundled", library / "site-packages", prefix / "bin", minor)

    return layer_of_tree(fill, {"packages": packages, "code": sha256_file(Path(__file__))}, cache, f"python{minor}")


def debian_python_layer(cache: Cache, say: Say) -> Layer:
    """The layer that makes Debian's Python the one in /usr/local/bin, with headers, `ensurepip` and pip."""
    python = f"python{DEBIAN_PYTHON}"
    wanted = (f"lib{python}-dev", f"{python}-venv", "python3-pip-whl")
    folder = image_packages("python-venv", wanted, cache, say)
    debs = [deb for deb in sorted(folder.glob("*.deb")) if deb.name.partition("_")[0] in wanted]

    def fill(root: Path) -> None:
        for deb in debs:
            run(["dpkg-deb", "-x", deb, root], what=f"unpack {deb.name}")
        remove(root, ["usr/share/doc", "usr/share/man", "usr/lib/**/libpython*"])
        library, commands = root / "usr/lib" / python, root / "usr/local/bin"
        (library / ".wh.EXTERNALLY-MANAGED").touch()  # a whiteout, which deletes the file of the layer below
        (library / "ensurepip/_bundled").symlink_to("/usr/share/python-wheels")
        commands.mkdir(parents=True)
        for name in ("python", "python3", python):
            (commands / name).symlink_to(f"/usr/bin/{python}")
        site = root / "usr/local/lib" / python / "dist-packages"
        _install_pip(root / "usr/share/python-wheels", site, commands, DEBIAN_PYTHON)

    recipe = {"debs": {deb.name: sha256_file(deb) for deb in debs}, "code": sha256_file(Path(__file__))}
    return layer_of_tree(fill, recipe, cache, "debian-python")


def _relocate(prefix: Path) -> None:
    """Writes /usr/local wherever the package that was unpacked last has a placeholder for its directory."""
    for entry in json.loads((prefix / "info/paths.json").read_bytes())["paths"]:
        if "prefix_placeholder" not in entry:
            continue
        path, placeholder = prefix / entry["_path"], entry["prefix_placeholder"].encode()
        relocated = _relocated_binary if entry["file_mode"] == "binary" else _relocated_text
        path.write_bytes(relocated(path.read_bytes(), placeholder))


def _relocated_binary(content: bytes, placeholder: bytes) -> bytes:
    """The content with the real directory in its C strings. They are padded, so that no offset changes."""
    strings = re.compile(re.escape(placeholder) + rb"[^\0]*")
    return strings.sub(lambda found: found[0].replace(placeholder, _PREFIX).ljust(len(found[0]), b"\0"), content)


def _relocated_text(content: bytes, placeholder: bytes) -> bytes:
    """The content with the real directory, with Debian's time zones, and without conda's flags for compilers."""
    content = re.sub(re.escape(placeholder) + rb"/share/(zoneinfo|tzinfo)", b"/usr/share/zoneinfo", content)
    return _CONDA_FLAGS.sub(b"", content.replace(placeholder, _PREFIX))


def _install_pip(wheels: Path, site: Path, commands: Path, minor: str) -> None:
    """Installs the wheels of `ensurepip`: pip, and up to Python 3.11 setuptools."""
    for wheel in wheels.glob("*.whl"):
        with zipfile.ZipFile(wheel) as archive:
            archive.extractall(site)
    for name in ("pip", "pip3", f"pip{minor}"):
        (commands / name).write_text(_PIP)
        (commands / name).chmod(0o755)
