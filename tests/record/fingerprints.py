"""The fingerprint of a test: a digest of its own code, its helpers and what it covers, without their comments."""

import ast
import hashlib
import re
from functools import cache

PACKAGE = "src/mlops_infra"
_HARNESS = ("conftest", "instances", "platform_lab", "what_ran", "failure_site", "ml_site", "workbench_site")
"""The helpers of nearly all lab tests. CI runs them each time, so a change to them outdates no pass."""
_COMMENTS = {
    ".sh": r"(?m)^\s*#(?!!).*$",
    ".yaml": r"(?m)^\s*#.*$",
    ".toml": r"(?m)^\s*#.*$",
    ".go": r"(?m)^\s*//(?!go:).*$",
    # A line with an expression can end a block, or mark a file for a later run.
    ".j2": r"(?m)^\s*#(?!!|.*\{[{%]).*$|\{#(?s:.*?)#\}",
}
"""By suffix. Comments at the end of a line count as code, since only a parser of each language could find them."""
_CODE_OF_PAGE = re.compile(r"(?m)^ *```(?s:.*?)^ *```|^ {4}.*|^\|.*")
"""Blocks of code, fenced or indented, and tables: tests run the first and compare the second."""


def covered_files(root, names):
    """Returns the files of these paths or patterns, which are in the package, or else below the checkout's root."""
    files = set()
    for name in names:
        paths = list((root / PACKAGE).glob(name)) or list(root.glob(name))
        if not paths:
            raise FileNotFoundError(f"a test covers {name}, which is neither in {PACKAGE} nor in the checkout")
        for path in paths:
            files.update(file for file in (path, *path.rglob("*")) if _is_source(file, root))
    return files


def _is_source(file, root):
    return file.is_file() and not any(part.startswith((".", "__pycache__")) for part in file.relative_to(root).parts)


def helpers_of(test_file):
    """Returns the files that a test file imports or names in a string, also through another helper.

    They are beside it, or they are modules directly in tests/.
    """
    folder = test_file.parent
    found = set()
    pending = [test_file]
    while pending:
        for name in _names_in(pending.pop()):
            for path in (folder / name, folder / f"{name}.py", folder.parent / f"{name}.py"):
                if path.exists() and path.stem not in _HARNESS and path not in (*found, test_file):
                    found.add(path)
                    if path.suffix == ".py":
                        pending.append(path)
    if "ml_site" in _names_in(test_file):
        found.add(folder / "ml_cluster.yaml")
    return found


def counted_files(root, test_file, covers):
    """Returns the covered files and the helpers of a test file."""
    helpers = [path.relative_to(root).as_posix() for path in helpers_of(test_file)]
    return covered_files(root, [*covers, *helpers])


def fingerprint(root, test_file, covers, functions):
    """`functions`: the names of the file's test functions that count. All of its other code always counts."""
    digests = [_digest(repr(_meaning(_tree(test_file), frozenset(functions))))]
    for file in sorted(counted_files(root, test_file, covers)):
        digests.append(f"{file.relative_to(root)} {_digest_of_file(file, _version(file))}")
    return _digest("\n".join(digests))[:12]


def _version(file):
    """Returns a key for caches that changes when the file does."""
    about = file.stat()
    return about.st_mtime_ns, about.st_size


def _tree(file):
    return _parse(file, _version(file))


@cache
def _parse(file, _version):
    return ast.parse(file.read_bytes(), file)


def _names_in(file):
    return _names_in_tree(_tree(file))


@cache
def _names_in_tree(tree):
    names = set()
    for node in ast.walk(tree):
        if isinstance(node, ast.ImportFrom) and node.module:
            names.add(node.module.removeprefix("vm.").partition(".")[0])
        elif isinstance(node, ast.Import):
            names.update(alias.name.partition(".")[0] for alias in node.names)
        elif isinstance(node, ast.Constant) and re.fullmatch(r"\w{1,60}(\.\w{1,4})?", str(node.value)):
            names.add(str(node.value))
    return names


@cache
def _digest_of_file(file, _version):
    if file.suffix == ".py":
        return _digest(repr(_meaning(ast.parse(file.read_bytes(), file))))
    text = file.read_text("latin-1")
    if file.suffix == ".md":
        text = "\n".join(_CODE_OF_PAGE.findall(text))
    elif file.suffix in _COMMENTS:
        text = re.sub(_COMMENTS[file.suffix], "", text)
    return _digest("\n".join(line for line in text.splitlines() if line.strip()))


def _meaning(node, tests=None):
    """Returns a syntax tree as plain values, without docstrings, and without the test functions not in `tests`.

    `ast.dump` would differ between releases of Python, which add empty fields.
    """
    if isinstance(node, list):
        return [_meaning(child, tests) for child in node if _counts(child, tests)]
    if isinstance(node, ast.Constant):
        return repr(node.value)
    if not isinstance(node, ast.AST):
        return node
    fields = ((name, _meaning(value, tests)) for name, value in ast.iter_fields(node))
    return type(node).__name__, [(name, value) for name, value in fields if value]


def _counts(node, tests):
    if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
        return not isinstance(node.value.value, str)
    if tests is not None and isinstance(node, ast.FunctionDef) and node.name.startswith("test_"):
        return node.name in tests
    return True


def _digest(text):
    return hashlib.sha256(text.encode()).hexdigest()
