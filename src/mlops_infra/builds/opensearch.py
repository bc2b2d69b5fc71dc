"""A real OpenSearch server from the jars of Maven Central, without the plugins of the official image."""

from __future__ import annotations

from pathlib import Path

from mlops_infra.mirror.cache import Cache
from mlops_infra.mirror.programs import run
from mlops_infra.mirror.progress import Say

__all__ = ["opensearch_home"]

_LIBRARIES = ("opensearch", "opensearch-plugin-classloader", "opensearch-agent-bootstrap")
_MODULES = {
    "transport-netty4-client": "org.opensearch.transport.Netty4ModulePlugin",
    "analysis-common": "org.opensearch.analysis.common.CommonAnalysisModulePlugin",
    "reindex-client": "org.opensearch.index.reindex.ReindexModulePlugin",
}
"""The main class of each."""
_LOG4J = ("org.apache.logging.log4j", "log4j-core", "2.25.5")
"""Optional in the server's POM, but its main class needs it."""


def opensearch_home(version: str, cache: Cache, say: Say) -> Path:
    """A directory with `lib` and `modules` of a release 3. Raises MirrorError without Maven."""
    wanted = [("org.opensearch", name, version) for name in _LIBRARIES]
    wanted += [*(("org.opensearch.plugin", name, version) for name in _MODULES), _LOG4J]

    def make(into: Path) -> None:
        say(f"OpenSearch {version} from Maven Central")
        named = "<groupId>{}</groupId><artifactId>{}</artifactId><version>{}</version>".format
        needs = "".join(f"<dependency>{named(*one)}</dependency>" for one in wanted)
        project = f"<modelVersion>4.0.0</modelVersion>{named('lab', 'lab', 1)}<dependencies>{needs}</dependencies>"
        (into / "pom.xml").write_text(f"<project>{project}</project>")
        copy = ["dependency:copy-dependencies", "-DincludeScope=runtime", "-DoutputDirectory=lib"]
        run(["mvn", "--quiet", "--batch-mode", *copy], cwd=into, what="download OpenSearch")
        for pattern in ("*osx*", "*windows*", "*aarch_64*"):
            for jar in (into / "lib").glob(pattern):
                jar.unlink()
        for name, main in _MODULES.items():
            folder = into / "modules" / name
            folder.mkdir(parents=True)
            for jar in (into / "lib").glob("*netty*" if "netty" in name else f"{name}-{version}.jar"):
                jar.rename(folder / jar.name)
            facts = {"name": name, "description": name, "classname": main, "java.version": 21}
            facts |= {"version": version, "opensearch.version": version}
            (folder / "plugin-descriptor.properties").write_text("".join(f"{k}={v}\n" for k, v in facts.items()))

    return cache.product("opensearch", {"kind": "maven", "version": f"v{version}", "jars": wanted}, make)
