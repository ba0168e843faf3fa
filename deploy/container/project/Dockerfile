# Your project in /app, on the image "kommander". It serves for a module and for a program of your own.
# Copy this file and .dockerignore into the project. See docs/operate/deploy.md#build-your-image.

FROM node:26-bookworm-slim AS build
WORKDIR /app
COPY . ./
RUN npm ci --omit=dev --no-audit --no-fund \
 && rocksdb=node_modules/@nxtedition/rocksdb \
 && rm -rf "$rocksdb/deps" "$rocksdb/prebuilds.zip" "$rocksdb"/prebuilds/darwin-* ./*.tgz \
 && chmod -R a+rX .

FROM kommander
COPY --from=build /app /app
# Every command is the project's, so that a restore or a repair writes what its release can read.
ENV PATH=/app/node_modules/.bin:/usr/local/bin
