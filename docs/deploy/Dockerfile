# Build it in the root of the repository: docker build -f docs/deploy/Dockerfile -t shoalmq .
# Without authentication it serves only its own loopback. docs/install.md has a command that serves other machines.
FROM node:26-trixie-slim AS build
WORKDIR /build
COPY package.json package-lock.json ./
RUN npm ci --ignore-scripts
COPY tsconfig.json ./
COPY src src
COPY workers workers
# The command fails if a cached base image is older than Node.js 26.9.
RUN npm run build && node dist/cli.js version
# The packages bring binaries for other systems, C libraries and versions of Node.js. Only debuggers read source maps.
RUN npm prune --omit=dev --ignore-scripts \
 && abi=$(node -p process.versions.modules) \
 && find node_modules -type f -name 'node.abi*.node' ! -name "node.abi$abi.*" -delete \
 && find node_modules dist -type f \( -name '*musl.node' -o -name '*.map' -o -name .tsbuildinfo \) -delete
# uWebSockets.js is published only on GitHub. This commit is its release 20.69.0. `--build-arg UWEBSOCKETS=no` leaves it out.
ARG UWEBSOCKETS=yes
ARG UWEBSOCKETS_URL=https://github.com/uNetworking/uWebSockets.js.git
ARG UWEBSOCKETS_COMMIT=dddd8ffd1b2c28a66022160923ca92f064cdacb4
RUN if [ "$UWEBSOCKETS" = no ]; then exit; fi \
 && if ! command -v git; then apt-get update && apt-get install --yes --no-install-recommends git ca-certificates; fi \
 && git init --quiet node_modules/uWebSockets.js \
 && cd node_modules/uWebSockets.js \
 && git fetch --quiet --depth 1 "$UWEBSOCKETS_URL" "$UWEBSOCKETS_COMMIT" \
 && git checkout --quiet FETCH_HEAD \
 && rm -rf .git \
 && find . -name '*.node' ! -name "uws_linux_$(node -p "process.arch + '_' + process.versions.modules").node" -delete \
 && node --eval "require('./uws.js')"

FROM node:26-trixie-slim
COPY --from=build /build/package.json /opt/shoalmq/
COPY --from=build /build/node_modules /opt/shoalmq/node_modules
COPY --from=build /build/dist /opt/shoalmq/dist
COPY LICENSE /opt/shoalmq/
RUN ln -s /opt/shoalmq/dist/cli.js /usr/local/bin/shoalmq \
 && install --directory --mode=0700 --owner=1000 --group=1000 /var/lib/shoalmq
USER 1000:1000
WORKDIR /var/lib/shoalmq
VOLUME /var/lib/shoalmq
# Probes come from outside of the container.
ENV SHOALMQ_NODE__DATADIR=/var/lib/shoalmq SHOALMQ_METRICS__HOST=0.0.0.0
EXPOSE 1883 8080 8883 8443 9464
# Swarm replaces an unhealthy container, which does not help a node that drains or waits for others. So this does not ask /readyz.
# It needs no second Node.js within the container's memory limit.
HEALTHCHECK --start-period=15m \
  CMD ["bash", "-c", "exec 3<>/dev/tcp/127.0.0.1/9464 && printf 'GET /healthz HTTP/1.0\\r\\n\\r\\n' >&3 && grep '^HTTP/1.1 200' <&3"]
ENTRYPOINT ["shoalmq"]
CMD ["start"]
