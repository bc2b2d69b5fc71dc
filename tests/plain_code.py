"""Finds two tricks that stand in for an `if`. `python tests/plain_code.py FILE…` lists them."""

import ast
import re
import sys
from pathlib import Path

_BOOLEAN_NAME = re.compile(r"_?(is|are|has|have|with|was|can|needs|wants|uses)_\w+|\w*enabled|bool|any|all|isinstance")


def _is_boolean(node):
    if isinstance(node, ast.Call):
        node = node.func
    if isinstance(node, ast.UnaryOp):
        return isinstance(node.op, ast.Not)
    if isinstance(node, ast.BoolOp):
        return all(map(_is_boolean, node.values))
    name = getattr(node, "id", None) or getattr(node, "attr", "")
    return isinstance(node, ast.Compare) or bool(_BOOLEAN_NAME.fullmatch(name))


def _is_optional_part(sequence, factor):
    """Whether a list or a text of some length is multiplied by what is neither a number nor a calculation."""
    is_text = isinstance(sequence, ast.Constant) and isinstance(sequence.value, str) and len(sequence.value) > 3
    is_sequence = is_text or isinstance(sequence, ast.List | ast.Tuple | ast.JoinedStr)
    return is_sequence and isinstance(factor, ast.Attribute | ast.BoolOp)


def _is_empty(node):
    return ast.unparse(node) in ("()", "[]", "{}", "''", "set()")


def tricks_in(source):
    """Yields the line and the name of each trick."""
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.BinOp(left, ast.Mult(), right) if (
                _is_boolean(left) or _is_boolean(right) or _is_optional_part(left, right)
            ):
                yield node.lineno, "a value times a boolean"
            case ast.For(iter=ast.IfExp() as choice) | ast.comprehension(iter=ast.IfExp() as choice):
                if _is_empty(choice.body) or _is_empty(choice.orelse):
                    yield choice.lineno, "a loop over `X if condition else ()`"


if __name__ == "__main__":
    for name in sys.argv[1:]:
        for line, trick in sorted(tricks_in(Path(name).read_text())):
            sys.stdout.write(f"{name}:{line}: {trick}\n")
