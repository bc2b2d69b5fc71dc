import pytest
from world import CONFIG, World


@pytest.fixture
def make_world(tmp_path, monkeypatch):
    return lambda text=CONFIG: World(tmp_path, monkeypatch, text)


@pytest.fixture
def site(make_world):
    """A load balancer, three masters and two workers."""
    return make_world()
