#!/usr/bin/env bash
# The guess: kubectl of conda-forge is a static Go program like the one of the Kubernetes project, because `ldd` calls it
# "statically linked". It runs in an image that holds nothing else.
#
# Seen with conda-forge's kubernetes-client 1.32.3 and 1.33.4: only the older one does. From 1.33 on the programs (also
# kube-apiserver and the others of kubernetes-server) use no library, but name the loader of libc as their interpreter. In
# a root without it the kernel reports "No such file or directory", of a file that is there. `ldd` asks that loader, which
# finds no libraries: of the two programs, it calls just this one "statically linked".
#
# Needs curl, python3, zstd, ldd, and a kernel that lets users create namespaces, or root.
set -euo pipefail
channel=https://conda.anaconda.org/conda-forge/linux-64

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
for package in kubernetes-client-1.32.3-h6d84b8b_0 kubernetes-client-1.33.4-hc050d84_0; do
  mkdir "$package"
  curl -fsS -o package.zip "$channel/$package.conda"
  python3 -m zipfile -e package.zip .
  tar --extract --zstd --file "pkg-$package.tar.zst" --strip-components=1 --directory "$package" bin/kubectl
  echo "$package"
  ldd "$package/kubectl" 2>&1 | sed 's/^[[:space:]]*/ldd: /' || :
  unshare --user --map-root-user chroot "$package" /kubectl version --client 2>&1 | grep -oE 'Client Version.*|No such file.*' || :
done | tee seen
diff seen - <<'END' && echo "as described"
kubernetes-client-1.32.3-h6d84b8b_0
ldd: not a dynamic executable
Client Version: v1.32.3
kubernetes-client-1.33.4-hc050d84_0
ldd: statically linked
No such file or directory
END
