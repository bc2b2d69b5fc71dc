"""The files of a chart's archive."""

import io
import tarfile

from mlops_infra.app.user_addons.archive import files_in


def packed(files):
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w:gz") as tar:
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(content)
            tar.addfile(member, io.BytesIO(content))
    return archive.getvalue()


def test_packed_subcharts_are_read_and_other_archives_are_not():
    inner = packed({"db/crds/a.yaml": b"inner", "db/templates/b.yaml": b"template"})
    chart = packed({"web/crds/a.yaml": b"outer", "web/charts/db-1.tgz": inner, "web/files/data.tgz": b"not a tar"})
    assert list(files_in(chart, "crds")) == [b"outer", b"inner"]
