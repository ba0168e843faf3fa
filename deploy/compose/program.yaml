# Makes the nodes of compose.yaml run a program of your image, here that of examples/blog.
# It reads the variables of compose.yaml, and serves its visitors at port 3000.
x-program: &program
  image: app
  entrypoint: [node, /app/server.ts]

services:
  a:
    <<: *program
    ports: ["127.0.0.1:3001:3000"]
  b:
    <<: *program
    ports: ["127.0.0.1:3002:3000"]
  c:
    <<: *program
    ports: ["127.0.0.1:3003:3000"]
