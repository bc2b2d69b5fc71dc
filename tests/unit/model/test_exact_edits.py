"""An edit changes one value of cluster.yaml, and no other byte."""

from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from mlops_infra.errors import ConfigError
from mlops_infra.model.edit import REMOVED, changed_text, edited_text, remove_value, set_value
from mlops_infra.model.loading.problem import ConfigProblems
from mlops_infra.model.loading.tree import parse_tree

PATH = Path("cluster.yaml")
SCALARS = ("a", "12e4567", "0123e45", "+12345", "2024-13-45", "007", "'it''s'", '"ü😀 #"', "~", "1.30", "off", "a:b")
NOTES = ("", "", "  # note: [a]", "\t# ü - x", " ")


@st.composite
def block(draw, indent, depth):
    """The lines of a mapping, in many layouts."""
    lines, step = [], draw(st.sampled_from((1, 2, 4)))
    for key in draw(st.lists(st.sampled_from("abcd"), min_size=1, max_size=3, unique=True)):
        lines += draw(st.sampled_from(([], [], [""], [f"{' ' * indent}# about {key}"])))
        head, note = f"{' ' * indent}{key}:", draw(st.sampled_from(NOTES))
        kind = draw(st.sampled_from(("scalar", "flow", "empty", "text", *(("map", "list") * 2 if depth else ()))))
        if kind == "map":
            lines += [head + note, *draw(block(indent + step, depth - 1))]
        elif kind == "list":
            dash = indent + draw(st.sampled_from((0, step)))
            lines.append(head + note)
            for is_map in draw(st.lists(st.booleans(), min_size=1, max_size=3)):
                inner = draw(block(dash + 2, 0)) if is_map else [draw(flow(1, dash + 2)) + note]
                first, *rest = inner[next(n for n, line in enumerate(inner) if line.strip()[:1] not in "#") :]
                lines += [f"{' ' * dash}- {first.lstrip()}", *rest]
        elif kind == "text":
            lines += [f"{head} >-", f"{' ' * (indent + step)}some text"]
        else:
            lines.append(head + ("" if kind == "empty" else " " + draw(flow(2 * (kind == "flow"), indent + 1))) + note)
    return lines


@st.composite
def flow(draw, depth, indent):
    if not depth or draw(st.booleans()):
        return draw(st.sampled_from(SCALARS))
    items = draw(st.lists(flow(depth - 1, indent), max_size=3))
    comma = draw(st.sampled_from((", ", ",  ", f",\n{' ' * indent}", f", # next\n{' ' * indent}")))
    end = draw(st.sampled_from(("", " ", ","))) if items else ""
    if draw(st.booleans()):
        return f"[{comma.join(items)}{end}]"
    return "{" + comma.join(f"{key}: {item}" for key, item in zip("abc", items, strict=False)) + end + "}"


@st.composite
def files(draw):
    start = draw(st.sampled_from(("", "\ufeff"))) + draw(st.sampled_from(("", "# top\n---\n", "%YAML 1.2\n---\n")))
    text = start + "\n".join(draw(block(0, 2))) + draw(st.sampled_from(("", "\n", "\n\n# end\n")))
    return text.replace("\n", draw(st.sampled_from(("\n", "\r\n"))))


def value_at(text, keys):
    found = parse_tree(text, PATH).data
    for key in keys:
        found = found[key]
    return found


def same(one, other):
    return next((n for n, (a, b) in enumerate(zip(one, other, strict=False)) if a != b), min(len(one), len(other)))


def changed_part(old, new):
    """What was cut out, and what was put in."""
    start = same(old, new)
    end = same(old[start:][::-1], new[start:][::-1])
    return old[start : len(old) - end], new[start : len(new) - end]


@settings(derandomize=True, max_examples=150)
@given(files(), st.data())
def test_any_value_of_any_layout(text, data):
    """`changed_text` itself compares all values; here it must succeed, and change one place only."""
    tree = parse_tree(text, PATH)
    keys = data.draw(st.sampled_from([keys for keys in tree.locations if keys]))
    old = value_at(text, keys)
    new = changed_text(text, PATH, keys, "NEW")
    assert value_at(new, keys) == "NEW"
    if not isinstance(old, dict | list):
        cut, put = changed_part(text, new)
        assert put.strip(" '\"") == "NEW"
        assert cut.strip("'\"") in (*(one.strip("'\"") for one in SCALARS), "") or cut.startswith(">-")
    else:
        more = (*keys, len(old) if isinstance(old, list) else "new")
        new = changed_text(text, PATH, more, "NEW")
        assert changed_part(text, new)[0] == "" and value_at(new, more) == "NEW"
    less = changed_text(text, PATH, keys, REMOVED)
    for one in (new, less):
        assert one.startswith("\ufeff") == text.startswith("\ufeff")
        assert one.count("\r\n") == (one.count("\n") if "\r\n" in text else 0)
        assert ("# top" in one, "# end" in one) == ("# top" in text, "# end" in text)


@pytest.mark.parametrize(
    ("text", "keys", "value", "result"),
    [
        ("v: {k: 1.31.4}", ("v", "k"), "1.32.3", "v: {k: 1.32.3}"),
        ("v:  # none yet\nw: 1\n", ("v", "k"), "1.32.3", 'v: {k: "1.32.3"}  # none yet\nw: 1\n'),
        ("x-v: &v '1'\nv: {k: *v}\n", ("v", "k"), "a", "x-v: &v '1'\nv: {k: a}\n"),
        ("x-v: &v {k: a}\nv: *v\n", ("v", "k"), "b", "x-v: &v {k: b}\nv: *v\n"),
        ("x-v: &v {k: a}\nv:\n  <<: *v\n", ("v", "k"), "b", "x-v: &v {k: a}\nv:\n  <<: *v\n  k: b\n"),
        ("w: [\n  a,  # one\n  b,  # two\n]\n", ("w", 0), REMOVED, "w: [\n  b,  # two\n]\n"),
        ("w:\n- a  # one\n# two\n- b\n", ("w", 0), REMOVED, "w:\n# two\n- b\n"),
        ('{"w": [{"n": 1}, {"n": 2}]}', ("w", 1), REMOVED, '{"w": [{"n": 1}]}'),
    ],
)
def test_layouts(text, keys, value, result):
    assert changed_text(text, PATH, keys, value) == result


@pytest.mark.parametrize(("keys", "value"), [(("w", 0, "l", "a"), "c"), (("w", 0), REMOVED)])
def test_a_value_that_others_share_is_not_changed(keys, value):
    with pytest.raises(ConfigError, match="cannot be changed without changing other values"):
        changed_text("w:\n  - l: &l {a: b}\n  - l: *l\n", PATH, keys, value)


def test_a_valid_file_stays_valid(tmp_path, root):
    file = tmp_path / "cluster.yaml"
    file.write_bytes(before := b"\xef\xbb\xbf" + (root / "cluster.yaml").read_bytes().replace(b"\n", b"\r\n"))
    with pytest.raises(ConfigProblems):
        set_value(file, ("hosts", "workers", 0, "address"), "10.110.190.22")
    with pytest.raises(ConfigProblems):
        remove_value(file, ("ssh", "user"))
    assert file.read_bytes() == before
    set_value(file, ("versions", "kubernetes"), "1.32.3")
    assert file.read_bytes() == before.replace(b'"1.31.4"', b'"1.32.3"')


@pytest.mark.parametrize("keys", [("hosts", "workers", 0, "address"), ("name", "below")])
def test_an_edit_that_is_only_tried_names_the_file_and_not_its_copy(root, keys):
    file = root / "cluster.yaml"
    with pytest.raises(ConfigError) as raised:
        edited_text(file, lambda copy: set_value(copy, keys, "10.110.190.22"))
    assert raised.value.brief.startswith(str(file))
    assert "/tmp" not in raised.value.details.replace(str(file), "")
