// A sharded key-value store on LevelDB, with an HTTP API; README.md has the requests.
// Without an argument, this starts three processes. With a node's id, it is that node.

import { spawn } from 'node:child_process';
import { createServer, type IncomingMessage } from 'node:http';
import { isKommanderError, type KommanderNode, openNode } from 'kommander';
import { Shard } from './shard.ts';

const members = { a: '127.0.0.1:8161', b: '127.0.0.1:8162', c: '127.0.0.1:8163' };
/** Where each node serves the keys, and where its dashboard and `kommander explain`. */
const ports = new Map([
  ['a', { url: 'http://127.0.0.1:7161', http: { listen: '127.0.0.1:7171' } }],
  ['b', { url: 'http://127.0.0.1:7162', http: { listen: '127.0.0.1:7172' } }],
  ['c', { url: 'http://127.0.0.1:7163', http: { listen: '127.0.0.1:7173' } }],
]);
const entryTypes: Record<string, string> = { PUT: 'put', POST: 'append', DELETE: 'delete' };
const bodyBytesMax = 65_536;
const stopSignals = ['SIGINT', 'SIGTERM'] as const;

const [, , ownId] = process.argv;
if (ownId === undefined) startAll();
else await serve(ownId);

function startAll(): void {
  for (const nodeId of ports.keys()) {
    const child = spawn(process.execPath, [import.meta.filename, nodeId], { stdio: 'inherit' });
    for (const signal of stopSignals) process.on(signal, () => child.kill(signal));
  }
}

async function serve(nodeId: string): Promise<void> {
  const { url, http } = ports.get(nodeId) ?? {};
  if (url === undefined) throw new Error(`the id of a node is a, b or c, not ${nodeId}`);
  const data = `.kommander/sharded-store/${nodeId}`;
  const node = await openNode({ nodeId, members, data, http, stateMachine: () => new Shard() });
  const server = createServer((request, response) => {
    void answer(node, request)
      .catch(failureOf)
      .then(([status, body]) => response.writeHead(status).end(`${JSON.stringify(body)}\n`));
  });
  const { port, hostname } = new URL(url);
  server.listen(Number(port), hostname, () =>
    console.log(`node ${nodeId}, process ${process.pid}, serves ${url}`),
  );
  await new Promise((resolve) => {
    for (const signal of stopSignals) process.on(signal, resolve);
  });
  server.close();
  await node.close();
}

type Answer = [status: number, body: unknown];

async function answer(node: KommanderNode, request: IncomingMessage): Promise<Answer> {
  const { method = '', url = '', headers } = request;
  const [, kind, name = ''] = /^\/(keys|split)\/(.+)$/.exec(url) ?? [];
  if (kind === 'split' && method === 'POST') {
    await node.splitPartition(Number(name));
    return [200, node.partitionIds().slice(1)];
  }
  const [key, type] = [decodeURIComponent(name), entryTypes[method]];
  if (kind === 'keys' && method === 'GET') {
    // Linearizable: it sees every write that any node has acknowledged.
    const read = await node.route(key).query(Buffer.from(key));
    const value: unknown = JSON.parse(Buffer.from(read.answer).toString());
    return [value === null ? 404 : 200, value];
  }
  if (kind !== 'keys' || type === undefined) return [404, 'use /keys/KEY, or POST /split/ID'];
  let body = Buffer.alloc(0);
  for await (const chunk of request) {
    body = Buffer.concat([body, chunk]);
    if (body.length > bodyBytesMax) return [413, `a write has at most ${bodyBytesMax} bytes`];
  }
  // The node repeats a write through elections and splits, and it takes effect once. With an
  // idempotency key, the client may repeat it too, on any node.
  const idempotencyKey = headers['idempotency-key']?.toString();
  const options = idempotencyKey === undefined ? { retry: true } : { idempotencyKey };
  await node.route(key).replicate(type, JSON.stringify([key, body.toString()]), options);
  return [200, 'ok'];
}

function failureOf(error: unknown): Answer {
  if (!isKommanderError(error)) return [error instanceof URIError ? 400 : 500, String(error)];
  // The write took effect before a restart, and this store has no results to give.
  if (error.code === 'RESULT_UNAVAILABLE') return [200, 'ok'];
  return [error.retryable || error.mayHaveCommitted ? 503 : 400, error.message];
}
