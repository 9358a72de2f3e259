# Build it in the root of the repository: docker build -f docs/deploy/Dockerfile -t shoalmq .
# Without authentication it serves only its own loopback. docs/install.md has a command that serves other machines.
FROM node:24-trixie-slim AS build
WORKDIR /build
COPY package.json package-lock.json tsconfig.json ./
COPY src src
COPY workers workers
RUN npm ci && npm prune --omit=dev

FROM node:24-trixie-slim
COPY --from=build /build/package.json /opt/shoalmq/
COPY --from=build /build/node_modules /opt/shoalmq/node_modules
COPY --from=build /build/dist /opt/shoalmq/dist
COPY LICENSE docs/notices.txt /opt/shoalmq/
RUN ln -s /opt/shoalmq/dist/cli.js /usr/local/bin/shoalmq \
 && install --directory --mode=0700 --owner=1000 --group=1000 /var/lib/shoalmq
USER 1000:1000
WORKDIR /var/lib/shoalmq
VOLUME /var/lib/shoalmq
# Probes come from outside of the container.
ENV SHOALMQ_NODE__DATADIR=/var/lib/shoalmq SHOALMQ_METRICS__HOST=0.0.0.0
EXPOSE 1883 8080 8883 8443 9464
HEALTHCHECK --start-period=15m \
  CMD ["node", "-e", "fetch('http://127.0.0.1:9464/healthz').then(({ ok }) => process.exit(ok ? 0 : 1), () => process.exit(1))"]
ENTRYPOINT ["shoalmq"]
CMD ["start"]
