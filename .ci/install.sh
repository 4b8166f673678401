# shellcheck shell=bash
# Functions that install tools and clients into the user's cache, where all clones share them.
# They rely on `set -e`, so do not call them in a condition.

cache=${XDG_CACHE_HOME:-$HOME/.cache}/fanfold
mkdir -p "$cache"

# lock FILE waits for other processes that hold the lock, and keeps it until this shell ends.
lock() {
  exec 9>"$1"
  if command -v flock >/dev/null; then flock 9; fi
}

# checksum FILE... prints one number for the files' contents.
checksum() { cat "$@" | cksum | cut -d ' ' -f 1; }

# once DIR KEY COMMAND... runs a command that makes DIR, unless it has succeeded with the same key.
once() (
  dir=$1 key=$2
  shift 2
  lock "$dir.lock"
  if [ "$(cat "$dir/done" 2>/dev/null)" = "$key" ]; then return; fi
  echo "installing ${dir##*/}"
  rm -rf "$dir"
  "$@" 9>&-
  echo "$key" >"$dir/done"
)

# link TARGET NAME replaces NAME with a symbolic link.
link() {
  rm -rf "$2"
  mkdir -p "$(dirname "$2")"
  ln -s "$1" "$2"
}

# go_program PACKAGE@VERSION DIR puts the program into DIR.
go_program() {
  local name dir
  name=$(basename "${1%@*}")
  dir=$cache/$name-${1#*@}-$(go env GOVERSION)
  once "$dir" "$1" env GOBIN="$dir" go install "$1"
  link "$dir/$name" "$2/$name"
}

# jars SOURCE NAME copies the jars of SOURCE/pom.xml to NAME/lib in the cache.
jars() {
  once "$cache/$2" "$(cksum <"$1/pom.xml")" \
    mvn -q -B -Dstyle.color=never -f "$1/pom.xml" dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory="$cache/$2/lib"
}

# python_packages REQUIREMENTS DIR makes DIR a virtual environment with these packages.
python_packages() {
  local dir
  dir=$cache/python-$(checksum "$1" <(python3 -c 'import sys; print(sys.version, sys.base_prefix)'))
  once "$dir" pip pip_install "$1" "$dir"
  link "$dir" "$2"
}

pip_install() {
  python3 -m venv "$2"
  "$2/bin/pip" install --quiet --disable-pip-version-check --only-binary :all: -r "$1"
}

# node_packages SOURCE DIR gives DIR the node_modules that the package files in SOURCE name.
node_packages() {
  local dir
  dir=$cache/node-$(checksum "$1"/package*.json)
  once "$dir" npm npm_install "$1" "$dir"
  link "$dir/node_modules" "$2/node_modules"
}

npm_install() {
  local verb=install
  if [ -f "$1/package-lock.json" ]; then verb=ci; fi
  mkdir "$2"
  cp "$1"/package*.json "$2/"
  (cd "$2" && npm "$verb" --ignore-scripts --no-audit --no-fund --loglevel=error)
}

# typescript_library DIR builds a copy of sdk/typescript in DIR/library, which programs in DIR and below can
# import. Call it in the root of the checkout.
typescript_library() {
  rm -rf "$1/library"
  mkdir -p "$1/library"
  cp -R sdk/typescript/{src,test,*.json,.oxlintrc.json} "$1/library/"
  node_packages sdk/typescript "$1/library"
  (cd "$1/library" && npm run --silent build)
  link ../library "$1/node_modules/fanfold"
}

# typescript_programs DIR FILE... copies programs to such a DIR, and compiles them there.
typescript_programs() (
  cp "${@:2}" "$1/"
  cd "$1" || exit
  shift
  library/node_modules/.bin/tsc --strict --skipLibCheck --module nodenext --target es2022 \
    --typeRoots library/node_modules/@types --types node "${@##*/}"
)

# from_conda NAME PACKAGE... installs packages of conda-forge into NAME in the cache.
from_conda() {
  once "$cache/$1" "${*:2}" micromamba create --quiet --yes --prefix "$cache/$1" --override-channels --channel conda-forge "${@:2}"
}

# install_seaweedfs: the tests of backups and of tiered storage start it as their S3 store.
install_seaweedfs() {
  if ! command -v micromamba >/dev/null; then
    echo 'micromamba is not installed; it installs SeaweedFS for the tests of S3' >&2
    return 1
  fi
  from_conda seaweedfs seaweedfs=4.18
}

# install_postgres: the tests of the outbox start PostgreSQL and PgBouncer (internal/testing/pgtest).
# conda-forge has no PgBouncer, so without Debian's the run lists the tests that it has skipped.
install_postgres() {
  if ! command -v initdb >/dev/null && ! compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null; then
    from_debian postgresql || from_conda postgres postgresql
  fi
  if ! PATH=$PATH:/usr/sbin command -v pgbouncer >/dev/null; then from_debian pgbouncer || true; fi
}

# install_nginx: the libraries' scenarios run it as a load balancer.
install_nginx() { from_conda nginx nginx; }

# install_uwsgi: the Python library is tested inside it. uWSGI embeds its own Python, which needs aiohttp.
# That Python is linked statically, and works only with the standard library of the same patch release.
install_uwsgi() { from_conda uwsgi uwsgi=2.0.31 python=3.12.12 aiohttp; }

# from_debian PACKAGE... installs packages, but only as root on Debian, as in a container.
# It may be called in a condition.
from_debian() (
  if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then return 1; fi
  lock "$cache/apt.lock"
  echo "installing $*"
  apt-get update -qq 9>&- &&
    DEBIAN_FRONTEND=noninteractive apt-get install -qq -o DPkg::Lock::Timeout=300 --no-install-recommends "$@" >/dev/null 9>&-
)
