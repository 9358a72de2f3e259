#!/bin/sh
# Fetches Eclipse Tahu's own jars from Maven Central, unless they are there already, and prints their folder.
set -eu
version=1.0.18
folder="${TMPDIR:-/tmp}/shoalmq-tahu-$version"
if [ ! -d "$folder" ]; then
  work=$(mktemp -d)
  trap 'rm -rf "$work"' EXIT
  cat >"$work/pom.xml" <<POM
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>shoalmq</groupId><artifactId>tahu</artifactId><version>1</version>
  <dependencies>
    <dependency><groupId>org.eclipse.tahu</groupId><artifactId>tahu-host</artifactId><version>$version</version></dependency>
  </dependencies>
</project>
POM
  mvn -B -q -f "$work/pom.xml" dependency:copy-dependencies -DoutputDirectory="$work/jars" >&2
  [ -d "$folder" ] || mv "$work/jars" "$folder"
fi
echo "$folder"
