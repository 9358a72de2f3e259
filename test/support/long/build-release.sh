#!/bin/sh
# Builds a commit of this clone, unless that has been done, and prints its folder.
set -eu
folder="${SHOALMQ_RELEASES:-${TMPDIR:-/tmp}/shoalmq-releases}/$1"
if [ ! -f "$folder/dist/cli.js" ]; then
  mkdir -p "$(dirname "$folder")"
  # Another run may build the same commit now. Each uses its own folder, and the first to finish wins.
  scratch=$(mktemp -d "$folder-XXXXXX")
  trap 'rm -rf "$scratch"' EXIT
  git archive --prefix="$1/" "$1" | tar x -C "$scratch"
  # The commit's types were checked when it was made, and they take most of the time of a build.
  git show "$1:tsconfig.json" | sed 's/"composite": true/"noCheck": true/' >"$scratch/$1/tsconfig.json"
  (cd "$scratch/$1" && npm ci --no-audit --no-fund --no-progress && { [ -f dist/cli.js ] || npm run build; }) >&2
  mv "$scratch/$1" "$(dirname "$folder")" || [ -f "$folder/dist/cli.js" ]
fi
echo "$folder"
