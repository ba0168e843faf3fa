# Makes the nodes of compose.yaml serve a module of your image, here that of examples/blog.
x-module: &module
  image: app
  environment:
    KOMMANDER_MACHINES: /app/blog.ts

services:
  a: *module
  b: *module
  c: *module
