#!/usr/bin/env bash
# The guess: two programs whose go.mod replaces a library by the same version share its compiled packages in Go's build
# cache. `-trimpath` removes paths of the machine, so with it they share at least as much.
#
# Seen with Go 1.26.8: they share them without -trimpath only. With it, the path that is written into the library holds the
# version that each program *requires* (`m.Version` in trimpath of cmd/go/internal/work/gc.go), not the one that it gets.
# Compiling Kubernetes add-ons with one set of libraries took as long as with six, until the flag was removed.
#
# Needs Go 1.21 or newer.
set -euo pipefail
LIBRARY=github.com/google/uuid GETS=v1.6.0

work=$(mktemp -d)
trap 'GOFLAGS=-modcacherw go clean -modcache; rm -rf "$work"' EXIT
cd "$work"
export GOWORK=off GOTOOLCHAIN=local GOFLAGS='-mod=mod -modcacherw' GOMODCACHE=$work/modules CGO_ENABLED=0
go version

program() { # NAME REQUIRED
  mkdir "$1"
  printf 'module %s\n\ngo 1.21\n\nrequire %s %s\n\nreplace %s => %s %s\n' "$1" $LIBRARY "$2" $LIBRARY $LIBRARY $GETS >"$1/go.mod"
  printf 'package main\n\nimport "%s"\n\nfunc main() { println(uuid.Nil.String()) }\n' $LIBRARY >"$1/main.go"
}
program one v1.3.0
program two v1.5.0

for flag in "" -trimpath; do
  export GOCACHE=$work/cache$flag
  (cd one && go build $flag 2>/dev/null)
  # -v names the packages that are not in the cache.
  again=$(cd two && go build -v $flag 2>&1 | grep -cx $LIBRARY || :)
  echo "go build $flag: the library is compiled for the second program $again times"
done | tee seen
diff seen - <<'END' && echo "as described"
go build : the library is compiled for the second program 0 times
go build -trimpath: the library is compiled for the second program 1 times
END
