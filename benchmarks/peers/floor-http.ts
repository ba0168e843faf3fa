// The floor (`floor-replica.ts`) behind `node:http`, for the puts of `kommander/client`. It stores
// the body of a request and makes up the answer. It has no keys and no sessions, and checks
// nothing.

import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { OutcomeLine } from '../../src/client/protocol/batch.ts';
import { FloorReplica } from './floor-replica.ts';

const replica = new FloorReplica(process.argv.slice(2));
let index = 0;

await replica.joinOthers();
createServer(take).listen(Number(process.env.FLOOR_HTTP_PORT), '127.0.0.1');

function take(request: IncomingMessage, response: ServerResponse): void {
  const pieces: Buffer[] = [];
  request.on('data', (piece: Buffer) => pieces.push(piece));
  request.on('end', () => {
    if (request.method === 'GET') return void response.end();
    const body = Buffer.concat(pieces);
    void replica.write(body.length > 0 ? body : Buffer.of(0)).then(() => {
      const answer = request.method === 'POST' ? lineFor(body) : written(0);
      response.end(`${JSON.stringify(answer)}\n`);
    });
  });
}

function lineFor(body: Buffer): OutcomeLine {
  const operations = JSON.parse(body.toString()) as readonly unknown[];
  return { node: 'a', leaders: [], outcomes: operations.map((_, at) => written(at)) };
}

function written(at: number): OutcomeLine['outcomes'][number] {
  index += 1;
  return { at, partition: 1, index, term: 1, timestamp: index, repeated: false };
}
