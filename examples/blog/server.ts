// One process of the blog: a node of the cluster, and a web server that calls it.
//
//   node server.ts a    one of three on this host
//   node server.ts      deployed, with the settings that settings.ts reads

import type { Server } from 'node:http';
import process from 'node:process';
import { serve } from '@hono/node-server';
import { type Context, Hono } from 'hono';
import { isKommanderError, openNode, type StartOptions } from 'kommander';
import { blog } from './blog.ts';
import { deployedOptions } from './settings.ts';

/** Where the nodes talk, where operators call, and where the visitors do. */
const members = { a: '127.0.0.1:8101', b: '127.0.0.1:8102', c: '127.0.0.1:8103' };
const operators = { a: '127.0.0.1:7101', b: '127.0.0.1:7102', c: '127.0.0.1:7103' };
const visitors = { a: '127.0.0.1:7111', b: '127.0.0.1:7112', c: '127.0.0.1:7113' };

function placeOf(nodeId: string | undefined): { options: StartOptions; address: string } {
  if (nodeId === undefined)
    return { options: deployedOptions(), address: `0.0.0.0:${process.env.PORT ?? 3000}` };
  if (nodeId !== 'a' && nodeId !== 'b' && nodeId !== 'c')
    throw new Error('name the node: a, b or c');
  const http = { listen: operators[nodeId] };
  const options = { nodeId, members, data: `./data/${nodeId}`, http, backup: { to: './backups' } };
  return { options, address: visitors[nodeId] };
}

// Process 1 of a container gets only the signals that it handles, and a start may wait for long.
let stop: () => void = () => process.exit();
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => stop());

const { options, address } = placeOf(process.argv[2]);
const node = await openNode({ ...options, machines: { blog } });
const service = node.service(blog);

/** A visitor who repeats a request with its key gets the first answer, from any of the nodes. */
function once({ req }: Context) {
  const idempotencyKey = req.header('idempotency-key');
  return idempotencyKey === undefined ? {} : { idempotencyKey };
}

/** The work of a query ends when its visitor has gone. */
const whileWanted = ({ req }: Context) => ({ signal: req.raw.signal, timeoutMs: 60_000 });

const app = new Hono()
  .use(async (c, next) => {
    await next();
    // During a stop, the visitor's next request should go to another process.
    if (!server.listening) c.header('connection', 'close');
  })
  .post('/articles', async (c) => c.json(await service.publish(await c.req.json(), once(c)), 201))
  .delete('/articles/:slug', async (c) => {
    await service.remove(c.req.param('slug'), once(c));
    return c.body(null, 204);
  })
  .get('/articles/:slug', async (c) =>
    c.json(await service.article(c.req.param('slug'), whileWanted(c))),
  )
  .get('/articles', async (c) => {
    const before = c.req.query('before');
    return c.json(await service.latest(before ? { before: Number(before) } : {}, whileWanted(c)));
  })
  .get('/authors', async (c) => c.json(await service.authors(undefined, whileWanted(c))));

app.onError((error, c) => {
  if (isKommanderError(error, 'COMMAND_REFUSED')) {
    const { refusal } = error.details;
    return c.json({ error: refusal }, refusal === 'NOT_FOUND' ? 404 : 409);
  }
  if (error instanceof SyntaxError || isKommanderError(error, 'INVALID_ARGUMENT'))
    return c.json({ error: error.message }, 400);
  if (isKommanderError(error)) return c.json({ error: error.code }, 503);
  console.error(error);
  return c.json({ error: 'INTERNAL' }, 500);
});

const [hostname, port] = address.split(':') as [string, string];
const server: Server = serve({ fetch: app.fetch, hostname, port: Number(port) }) as Server;
stop = () => {
  // The node stays open for the requests in progress, but for five seconds at most.
  server.close(() => void node.close());
  setTimeout(() => server.closeAllConnections(), 5_000).unref();
};
console.log(`${node.nodeId} serves the blog at http://${address}/articles`);
