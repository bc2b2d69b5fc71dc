# shellcheck shell=bash
# Makes this shell a pipeline's machine for the lab. In this directory, as root: . ./lab.sh
# Outside the lab the first two commands are enough, because DNS and the public registries are there.
work=$(dirname "$(realpath "${MLOPS_INFRA_CONFIG:-cluster.yaml}")")/.mlops-infra/lab/pipeline
rm -f "$work"/ci*
mlops-infra --lab access kubeconfig --role operator --for ci --expires 365d --out "$work/ci" >/dev/null
# shellcheck disable=SC1091
. "$work/ci.env"

in_lab() { mlops-infra lab run --name wine -- "$@"; }
mlops-infra lab exec master-1 cat /usr/bin/kubectl >"$work/kubectl" && chmod +x "$work/kubectl"
# The base image comes from the lab's mirror, into a store that is not this machine's own.
printf '[storage]\ndriver = "overlay"\ngraphroot = "%s"\nrunroot = "%s"\n' "$work/images" "$work/run" >"$work/storage.conf"
printf '[storage.options.overlay]\nskip_mount_home = "true"\n' >>"$work/storage.conf"
base=10.119.42.1:5000/docker.io/library/python:3.13-slim
export PATH=$work:$PATH CONTAINERS_STORAGE_CONF=$work/storage.conf
export BUILD_OPTIONS="--isolation chroot --build-arg BASE=$base --volume /etc/ssl/certs:/etc/ssl/certs:ro"
in_lab buildah pull --quiet --policy always --tls-verify=false "$base" >/dev/null
