#!/bin/sh
# Fetches Apache Kafka's own jars from Maven Central, unless they are there already, and prints their folder.
set -eu
version=4.2.0
folder="${TMPDIR:-/tmp}/shoalmq-kafka-$version"
if [ ! -d "$folder" ]; then
  work=$(mktemp -d)
  trap 'rm -rf "$work"' EXIT
  cat >"$work/pom.xml" <<POM
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>shoalmq</groupId><artifactId>kafka</artifactId><version>1</version>
  <dependencies>
    <dependency><groupId>org.apache.kafka</groupId><artifactId>kafka_2.13</artifactId><version>$version</version></dependency>
    <dependency><groupId>org.slf4j</groupId><artifactId>slf4j-simple</artifactId><version>1.7.36</version></dependency>
  </dependencies>
</project>
POM
  mvn -B -q -f "$work/pom.xml" dependency:copy-dependencies -DoutputDirectory="$work/jars" >&2
  [ -d "$folder" ] || mv "$work/jars" "$folder"
fi
echo "$folder"
