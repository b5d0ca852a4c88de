# The proxy as an image. Build it from the repository's root:
#   docker build -f docker/Dockerfile --build-arg PGMM_COMMIT=$(git rev-parse HEAD) -t pg-multimaster .
FROM node:26-bookworm-slim AS build
WORKDIR /source
COPY . .
ARG PGMM_COMMIT
RUN npm ci --ignore-scripts && npm run build && packaging/install-program /usr/lib/pgmm

FROM node:26-bookworm-slim
# The donor of a logical copy needs pg_dump of its server's major version or newer (docs/how-to/reclone.md).
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates curl gnupg postgresql-common \
  && /usr/share/postgresql-common/pgdg/apt.postgresql.org.sh -y \
  && apt-get install -y --no-install-recommends postgresql-client-18 && rm -rf /var/lib/apt/lists/*
COPY --from=build /usr/lib/pgmm /usr/lib/pgmm
RUN ln -s /usr/lib/pgmm/bin/pgmm.js /usr/local/bin/pgmm && install -d -o node -g node -m 700 /var/lib/pgmm
USER node
VOLUME /var/lib/pgmm
EXPOSE 6432 6433 6434
HEALTHCHECK --interval=10s --start-period=60s CMD ["pgmm", "status", "http://127.0.0.1:6434"]
ENTRYPOINT ["pgmm"]
CMD ["run", "--config", "/etc/pgmm/pgmm.yaml"]
