"""Which values of `--env` keep a file with them out of the store."""

import pytest

from mlops_infra.pod.contract.credentials import has_two_signs_of_a_secret


@pytest.mark.parametrize(
    ("name", "value", "is_secret"),
    [
        ("DB_PASSWORD", "Tr0ub4dor&3", True),
        ("API_KEY", "123e4567-e89b-12d3-a456-426614174000", True),
        ("DB_PASSWORD", "postgres", False),
        ("DATASET", "123e4567-e89b-12d3-a456-426614174000", False),
        ("METRIC_KEY", "val_top5_acc", False),
        ("PAD_TOKEN", "<extra_id_0>", False),
        ("DATABASE", "redis://:horse@db/0", True),
        ("DATABASE", "host=db password=horse", True),
        ("REPO", "https://ghp_a1b2c3d4e5f6g7h8@git.example/a", True),
        ("DATA", "https://store.example/a?api_key=a1b2c3d4e5f6g7h8", True),
        ("DATA", "https://store.example/a?sp=r&sig=ab%2Bcd%3D", True),
        ("DATA", "abfss://photos@store.example/train", False),
        ("REPO", "ssh://git@git.example/a", False),
        ("OVERRIDES", "metric_key=val_loss,model=efficientnetv2s", False),
        ("OVERRIDES", "tokenizer.pad_token=<pad>", False),
    ],
)
def test_both_the_name_and_the_value_speak_for_a_secret(name, value, is_secret):
    assert has_two_signs_of_a_secret(name, value) == is_secret
