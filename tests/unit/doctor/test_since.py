"""New findings since the last diagnosis are reported once; fixed ones are forgotten."""

from __future__ import annotations

import stat
from datetime import timedelta
from pathlib import Path

import pytest
from sick import NOW, STOPPED, Platform

from mlops_infra.app.doctor.history import StoredDiagnosis, compare, comparison_shape, load, save
from mlops_infra.doctor import probes as p
from mlops_infra.model.site import Site
from mlops_infra.terminal.console import Style
from mlops_infra.ui.doctor import comparison_text
from mlops_infra.ui.doctor_watch import FindingLog, watched_text

LATER = NOW + timedelta(hours=1)


@pytest.fixture
def site(tmp_path: Path) -> Site:
    return Site(tmp_path / "cluster.yaml")


def first_look(sick: Platform) -> StoredDiagnosis:
    return compare(sick.diagnosis(), None, NOW).now


def test_without_an_earlier_diagnosis_everything_is_new(sick: Platform) -> None:
    sick.facts["w1"][p.KUBELET] = STOPPED
    news = compare(sick.diagnosis(), None, NOW)
    assert news.last is None
    assert [f.check for f in news.new] == ["kubelet.up"]


def test_known_findings_are_only_counted(sick: Platform) -> None:
    sick.facts["w1"][p.KUBELET] = STOPPED
    before = first_look(sick)
    sick.drift("w2", "packages:kubernetes", reason="not held")
    news = compare(sick.diagnosis(), before, LATER)
    assert [f.check for f in news.new] == ["host.packages"]
    assert (news.known, news.gone, news.last) == (1, (), NOW)
    since = {one.check: one.since for one in news.now.found}
    assert since == {"kubelet.up": NOW, "host.packages": LATER}


def test_a_finding_is_new_if_it_is_worse_but_not_if_only_numbers_change(sick: Platform) -> None:
    sick.say("w1", p.MACHINE, "disk", "/dev/sda 1000000 880000 120000 88% /")
    before = first_look(sick)
    sick.say("w1", p.MACHINE, "disk", "/dev/sda 1000000 890000 110000 89% /")
    assert compare(sick.diagnosis(), before, LATER).new == ()
    sick.say("w1", p.MACHINE, "disk", "/dev/sda 1000000 980000 20000 98% /")
    worse = compare(sick.diagnosis(), before, LATER)
    assert [f.check for f in worse.new] == ["host.disk"]
    assert worse.gone == ()


def test_a_cause_with_a_new_consequence_is_reported_again(sick: Platform) -> None:
    sick.facts["m2"][p.CONTAINERD] = STOPPED
    before = first_look(sick)
    sick.etcd_stops("m2")
    (told,) = compare(sick.diagnosis(), before, LATER).new
    assert told.check == "cri.up"
    assert "etcd.member" in {f.check for f in told.follows}


def test_a_fixed_finding_is_reported_once(sick: Platform) -> None:
    sick.facts["w1"][p.KUBELET] = STOPPED
    before = first_look(sick)
    healthy = compare(Platform().diagnosis(), before, LATER)
    assert [g.check for g in healthy.gone] == ["kubelet.up"]
    assert compare(Platform().diagnosis(), healthy.now, LATER).gone == ()


def test_unchecked_findings_stay_known(sick: Platform) -> None:
    sick.facts["w1"][p.KUBELET] = STOPPED
    before = first_look(sick)
    lost = Platform()
    lost.lose("w1")
    news = compare(lost.diagnosis(), before, LATER)
    assert news.gone == ()
    back = Platform()
    back.facts["w1"][p.KUBELET] = STOPPED
    again = compare(back.diagnosis(), news.now, LATER)
    assert again.new == ()
    assert [g.check for g in again.gone] == ["host.ssh"]


def test_the_stored_diagnosis_has_mode_0600_and_is_read_back_unchanged(sick: Platform, site: Site) -> None:
    sick.facts["w1"][p.KUBELET] = STOPPED
    memory = first_look(sick)
    assert load(site) is None
    assert save(site, memory)
    path = site.directory / "doctor.json"
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert stat.S_IMODE(path.parent.stat().st_mode) == 0o700
    assert load(site) == memory
    assert [f.name for f in path.parent.iterdir()] == ["doctor.json"]


@pytest.mark.parametrize("text", ["", "{", "[]", '{"at": 3, "findings": []}', '{"at": "2026-11-23T12:00:00+00:00"}'])
def test_an_unreadable_stored_diagnosis_is_ignored(site: Site, text: str) -> None:
    site.directory.mkdir(parents=True)
    (site.directory / "doctor.json").write_text(text)
    assert load(site) is None


def test_a_diagnosis_that_cannot_be_stored_is_no_error(sick: Platform, site: Site) -> None:
    site.directory.parent.mkdir()
    site.directory.write_text("a file where the directory should be")
    assert not save(site, first_look(sick))


def test_the_output_shows_new_fixed_and_unchanged_findings(sick: Platform) -> None:
    sick.facts["w1"][p.KUBELET] = STOPPED
    sick.drift("w2", "packages:kubernetes", reason="not held")
    before = first_look(sick)
    other = Platform()
    other.drift("w2", "packages:kubernetes", reason="not held")
    other.facts["w2"][p.KUBELET] = STOPPED
    found = other.diagnosis()
    news = compare(found, before, LATER)
    text = comparison_text(news, found, Style())
    assert text.startswith("1. error w2: kubelet is stopped  kubelet.up")
    assert "fixed:\n  - w1: kubelet is stopped (kubelet.up)" in text
    assert "1 new finding since 2026-11-23 12:00 UTC; 1 finding as before" in text
    assert "fixed:" not in comparison_text(news, found, Style(), whole=False)
    assert comparison_shape(news, whole=True)["gone"][0]["check"] == "kubelet.up"
    assert comparison_shape(news, whole=False)["gone"] == []


def test_watch_shows_what_changed_since_its_start(sick: Platform) -> None:
    told = FindingLog()
    sick.facts["w1"][p.KUBELET] = STOPPED
    first = compare(sick.diagnosis(), None, NOW)
    told.add(first)
    assert "since the start" not in watched_text(sick.diagnosis(), told, Style(), 5, NOW)
    other = Platform()
    other.facts["w2"][p.KUBELET] = STOPPED
    told.add(compare(other.diagnosis(), first.now, LATER))
    text = watched_text(other.diagnosis(), told, Style(), 5, LATER)
    assert text.startswith("2026-11-23 13:00:00 UTC, every 5 s, stop with Ctrl-C\n1. error w2: kubelet is stopped")
    assert "13:00:00 new    w2: kubelet is stopped (kubelet.up)" in text
    assert "13:00:00 fixed  w1: kubelet is stopped (kubelet.up)" in text
