# Node.js, the libraries that it needs, an init process, and Kommander: no shell and no package manager.
# In the installed package, or in a clone after `npm run build`:
#   docker build -f deploy/container/Dockerfile -t kommander .

FROM node:26-bookworm-slim AS build
RUN apt-get update && apt-get install --yes --no-install-recommends tini
WORKDIR /image/usr/local/lib/kommander
COPY package*.json ./
RUN npm pkg delete devDependencies scripts workspaces \
 && npm install --omit=dev --ignore-scripts --no-audit --no-fund \
 && rocksdb=node_modules/@nxtedition/rocksdb \
 && rm -rf "$rocksdb/deps" "$rocksdb/prebuilds.zip" "$rocksdb"/prebuilds/darwin-*
COPY LICENSE deploy/container/health.mjs ./
COPY proto proto/
COPY dist dist/
WORKDIR /image
RUN rm -rf usr/local/lib/kommander/dist/.modules \
 && find . -type f \( -name '*.d.ts' -o -name '*.map' -o -name '*.tsbuildinfo' \) -delete \
 && ldd /usr/local/bin/node > /tmp/libraries \
 && cp --parents --dereference /usr/local/bin/node /usr/bin/env $(grep -o '/[^ ]*' /tmp/libraries) . \
 && cp /usr/bin/tini usr/local/bin/ \
 && ln -s ../lib/kommander/dist/server/main.js usr/local/bin/kommander \
 && mkdir etc /empty \
 && echo 'kommander:x:10001:10001::/data:/sbin/nologin' > etc/passwd \
 && echo 'kommander:x:10001:' > etc/group \
 && echo 'hosts: files dns' > etc/nsswitch.conf \
 && chmod -R a+rX . \
 && chmod a+x usr/local/bin/kommander \
 && mkdir -m 1777 tmp

FROM scratch
COPY --from=build /image /
COPY --from=build --chown=10001:10001 /empty /data
COPY --from=build --chown=10001:10001 /empty /backups
# A new volume at /data or /backups takes the owner of that folder.
# The log is one level down, so that a repaired or restored copy fits beside it.
# By itself Node.js would give its heap half of the container's memory or less, and never more than 4 GiB.
ENV PATH=/usr/local/bin \
    NODE_OPTIONS=--max-old-space-size-percentage=75 \
    KOMMANDER_DATA=/data/node \
    KOMMANDER_LISTEN=0.0.0.0:8001 \
    KOMMANDER_HTTP=0.0.0.0:7101
USER 10001:10001
WORKDIR /data
VOLUME /data
EXPOSE 7101 8001
HEALTHCHECK --interval=10s --timeout=5s --start-period=5m --retries=3 \
  CMD ["node", "/usr/local/lib/kommander/health.mjs"]
# Beside a volume that hangs, a node ends by a signal to itself, which process 1 cannot do.
# With -s, tini also works below the init process of `docker run --init`.
ENTRYPOINT ["tini", "-s", "--", "kommander"]
CMD ["serve"]
