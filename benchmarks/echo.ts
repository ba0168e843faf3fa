// What a single call through the client must cost beyond the node's own work: one small message
// over a WebSocket to another process, and its echo. The libraries are those of the client and the
// HTTP port.
//
//   npm run bench -- echo

import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import process from 'node:process';
import { WebSocketServer } from 'ws';
import { median } from './support/statistics.ts';

const roundCount = 7;
const callsPerRound = 5_000;
/** About the size of a query with its headers. */
const message = 'x'.repeat(200);

function cpuMicros(): number {
  const { user, system } = process.cpuUsage();
  return user + system;
}

function serve(): void {
  const server = new WebSocketServer({ host: '127.0.0.1', port: 0 });
  server.on('listening', () => process.send?.(server.address()));
  server.on('connection', (socket) =>
    socket.on('message', (data) => socket.send(data, { binary: false })),
  );
  process.on('message', () => process.send?.(cpuMicros()));
  process.on('disconnect', () => process.exit());
}

async function cpuMicrosOfBoth(server: ChildProcess): Promise<number> {
  server.send('cpu');
  const [micros] = (await once(server, 'message')) as [number];
  return micros + cpuMicros();
}

async function call(): Promise<void> {
  const server = fork(import.meta.filename);
  const [{ port }] = (await once(server, 'message')) as [{ port: number }];
  const socket = new WebSocket(`ws://127.0.0.1:${port}`);
  await once(socket, 'open');
  let answer = Promise.withResolvers<void>();
  socket.addEventListener('message', () => answer.resolve());
  const costs: number[] = [];
  while (costs.length < roundCount) {
    const before = await cpuMicrosOfBoth(server);
    for (let count = 0; count < callsPerRound; count++) {
      answer = Promise.withResolvers();
      socket.send(message);
      await answer.promise;
    }
    costs.push(((await cpuMicrosOfBoth(server)) - before) / callsPerRound);
  }
  process.stdout.write(`CPU time of both processes: ${Math.round(median(costs))} µs a call\n`);
  socket.close();
  server.disconnect();
}

if (process.send === undefined) await call();
else serve();
