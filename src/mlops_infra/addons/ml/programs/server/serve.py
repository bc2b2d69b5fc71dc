"""Runs MLflow's server in one process. The arguments are the port and the place of artifacts.

`mlflow server` loads all of MLflow only to start uvicorn, and then stays in memory beside it.
"""

import functools
import gc
import multiprocessing
import os
import sys


def serve(port: str, destination: str) -> None:
    # What `mlflow server` tells its workers. MLflow reads some of it when it is imported.
    os.environ.update(
        _MLFLOW_SERVER_FILE_STORE=os.environ["MLFLOW_BACKEND_STORE_URI"],
        _MLFLOW_SERVER_ARTIFACT_ROOT="mlflow-artifacts:/",
        _MLFLOW_SERVER_ARTIFACT_DESTINATION=destination,
        _MLFLOW_SERVER_SERVE_ARTIFACTS="true",
        _MLFLOW_SGI_NAME="uvicorn",
    )
    import uvicorn
    from mlflow import server
    from mlflow.server.auth import sqlalchemy_store as users

    from mlops_infra.addons.ml.programs.server import (
        admin,
        downloads,
        freeing_routes,
        node_keepers,
        operators,
        outputs,
        passwords,
        places,
        room_routes,
        signed_uploads,
        transfers,
        uploads,
        workspaces,
    )

    # A child has MLflow loaded already, and its exit releases the lock in the database.
    preparation = multiprocessing.get_context("fork").Process(target=admin.prepare)
    preparation.start()
    preparation.join()
    if preparation.exitcode:
        sys.exit("MLflow's database could not be prepared")
    # Also after the last team has left: without workspaces MLflow does not start on a database that has some.
    if admin.workspaces():
        workspaces.switch_on()
    server.handlers.initialize_backend_stores()
    places.confine(destination)
    transfers.store_packs_whole()
    room = room_routes.start_counting(destination)
    freeing_routes.spare_lent_packs()
    uploads.keep_within(room, destination)
    operators.protect(outputs.show(destination))
    uploads.explain_refusals(room)
    # Whenever MLflow's cache of logins expires, all waiting requests would run scrypt at once, so a busy server would
    # not recover. The stored hash is still read, and is part of the key: a revoked login fails as soon as before.
    users.check_password_hash = functools.lru_cache(256)(users.check_password_hash)
    users.generate_password_hash = passwords.hash_of
    app = transfers.gathered(freeing_routes.served(downloads.create_app()))
    app = room_routes.served(room, app)
    app = signed_uploads.served(room, destination, app)
    # Otherwise each full collection walks through all of MLflow's objects, and holds up every request meanwhile.
    gc.freeze()
    uvicorn.run(
        workspaces.confined(node_keepers.limited(room.sizes.sql, operators.identified(app))),
        host="0.0.0.0",  # noqa: S104 - in the pod
        port=int(port),
        log_config=str(server._UVICORN_LOG_CONFIG),
        timeout_keep_alive=100,  # longer than the ingress controller keeps idle connections
    )


if __name__ == "__main__":
    serve(*sys.argv[1:])
