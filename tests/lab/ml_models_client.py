"""Registers, deletes and loads models with MLflow: `ml_models_client.py FUNCTION ARGUMENT…` prints JSON."""

import json
import os
import sys
from contextlib import redirect_stdout
from pathlib import Path
from tempfile import mkdtemp

import mlflow
from mlflow.exceptions import MlflowException

os.environ["MLFLOW_HTTP_REQUEST_MAX_RETRIES"] = "0"  # It would ask for a missing file for minutes.
client = mlflow.MlflowClient()


def new_name():
    return f"kept-{os.urandom(4).hex()}"


def trained():
    """Returns a new experiment's run with the artifact `files/weights`, and the model `logged` that it has logged."""
    run = client.create_run(client.create_experiment(new_name())).info
    client.log_text(run.run_id, "weights", "files/weights")
    model = client.create_logged_model(run.experiment_id, "logged", source_run_id=run.run_id)
    weights = Path(mkdtemp(), "weights")
    weights.write_text("weights")
    client.log_model_artifact(model.model_id, str(weights))
    client.set_terminated(run.run_id)
    return run, model


def registered(source, **origin):
    name = client.create_registered_model(new_name()).name
    client.create_model_version(name, source, **origin)
    return name


def copied(source, suffix, **origin):
    """Returns a model that was registered from another one, which is deleted."""
    first = registered(source, **origin)
    client.set_registered_model_alias(first, "champion", "1")
    second = registered(f"models:/{first}{suffix}")
    client.delete_registered_model(first)
    return second


FORMS = {
    "runs": lambda run, _: registered(f"runs:/{run.run_id}/files", run_id=run.run_id),
    "runs of a logged model": lambda run, _: registered(f"runs:/{run.run_id}/logged", run_id=run.run_id),
    "artifacts": lambda run, _: registered(f"{run.artifact_uri}/files", run_id=run.run_id),
    "logged model": lambda _, model: registered(model.model_uri, model_id=model.model_id),
    "artifacts of a model": lambda _, model: registered(model.artifact_location, model_id=model.model_id),
    "encoded": lambda _, model: registered(model.artifact_location.replace("/m-", "/%6d%2d"), model_id=model.model_id),
    "version": lambda run, _: copied(f"runs:/{run.run_id}/files", "/1", run_id=run.run_id),
    "alias": lambda _, model: copied(model.model_uri, "@champion", model_id=model.model_id),
}


def delete(run, model, how):
    if how == "experiment":
        client.delete_experiment(run.experiment_id)
    else:
        client.delete_logged_model(model.model_id)
        client.delete_run(run.run_id)


def registered_from_deleted(how):
    """Returns the addresses of models in all forms, whose runs and logged models, or experiments, are deleted."""
    addresses = {}
    for form, register in FORMS.items():
        run, model = trained()
        addresses[form] = f"models:/{register(run, model)}/1"
        delete(run, model, how)
    return addresses


def deleted():
    """Returns the addresses of a deleted run's and a deleted model's files, from which a deleted version came."""
    run, model = trained()
    client.delete_model_version(registered(model.model_uri, model_id=model.model_id), "1")
    delete(run, model, "records")
    return [f"{run.artifact_uri}/files", model.artifact_location]


def unregistered():
    """Returns the addresses of the files of a deleted run, and of another one's deleted model."""
    run, model = trained()
    delete(run, model, "experiment")
    other, other_model = trained()
    delete(other, other_model, "records")
    return [f"runs:/{run.run_id}/files", other_model.model_uri]


def loads(*addresses):
    """Returns whether each address has the weights."""
    found = []
    for address in addresses:
        try:
            found.append(any(Path(mlflow.artifacts.download_artifacts(address)).rglob("weights")))
        except MlflowException:
            found.append(False)
    return found


def copy_of_outputs(run):
    return copied(f"runs:/{run}/outputs", "/1", run_id=run)


def unregister(*names):
    for name in names:
        client.delete_registered_model(name)


def delete_experiment(name):
    client.delete_experiment(client.get_experiment_by_name(name).experiment_id)


def restore_experiment(name):
    experiment = client.get_experiment_by_name(name)
    if experiment and experiment.lifecycle_stage == "deleted":
        client.restore_experiment(experiment.experiment_id)


if __name__ == "__main__":
    with redirect_stdout(sys.stderr):
        answer = globals()[sys.argv[1]](*sys.argv[2:])
    json.dump(answer, sys.stdout)
