"""The digests by which an endpoint recognises a version that an earlier release has served or rolled back."""

from dataclasses import replace
from unittest.mock import Mock

from mlops_infra.client.serving.identity import with_digests
from mlops_infra.client.serving.serving_objects import Serving
from mlops_infra.pod.contract.order import Rollout, ServedModel
from mlops_infra.pod.contract.recipe import Recipe
from mlops_infra.pod.contract.settings import Settings
from mlops_infra.pod.jobs.objects import model_server

SERVING = Serving(
    name="wine", person="ada", program="model", port=8080, health="", is_public=False, is_sticky=False, replicas=2,
    max_replicas=4, trial=120, start_timeout=900, hang_timeout=600, replaces=False, allows_slower=False, options={},
)  # fmt: skip
RUNNING = {"spec": {"template": {"metadata": {"annotations": {}}}}}


def digests_of(recipe, **engines):
    settings = Mock(image="uv", gateway_image="haproxy", domain="a.test", variables={}, claims={}, **engines)
    submission = Mock(recipe=recipe, command_with_values=[], secret_values=dict, session=Mock(settings=settings))
    rollout = Rollout(serving={}, canary={}, trial=120, start_timeout=900, replaces=False, allows_slower=False)
    return with_digests(rollout, submission, SERVING, RUNNING)


def test_a_newer_engine_is_a_new_version_of_what_was_asked_before():
    recipe = Recipe(command=["llama-server"], image=Settings.llama_cpp_image)
    first = digests_of(recipe, llama_cpp_image=recipe.image)
    newer = digests_of(replace(recipe, image="newer"), llama_cpp_image="newer")
    assert newer.asked == first.asked and newer.circumstances != first.circumstances


def test_a_model_has_the_digests_that_release_0_5_has_stored():
    served = ServedModel(name="wine", version="1", port=8080)
    recipe = Recipe(command=model_server(served.to_json()), model="1/models/m-1/artifacts", python="3.12")
    rollout = digests_of(recipe)
    assert (rollout.asked, rollout.program) == ("d307c8edd8551b8470d01a8b40df52c2", "4d9f3a5ea4432142dc6d18802fce24d9")
