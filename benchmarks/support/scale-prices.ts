// Measures what a frame and a sync cost a real process, for the nodes of `scale.ts` that have
// neither sockets nor disks.

import { once } from 'node:events';
import { type AddressInfo, connect, createServer } from 'node:net';
import { partitionWrite } from '../../src/node/replica/storage/queue.ts';
import { EntryKind, LogEntry } from '../../src/raft/types.ts';
import { segmentWal } from '../../src/wal/segment.ts';
import { median } from './statistics.ts';
import { cpuMicros } from './virtual-cores.ts';

export interface Prices {
  /** The CPU time of sender and receiver together, without the encoding. */
  readonly frameMicros: number;
  readonly syncMicros: number;
  /** How long a sync takes. */
  readonly syncMs: number;
}

const batch = new Uint8Array(8_192);
const roundCount = 7;
const callsPerRound = 300;

export async function measurePrices(path: string): Promise<Prices> {
  await using server = createServer({ noDelay: true }, (socket) => socket.pipe(socket));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const { port } = server.address() as AddressInfo;
  const socket = connect({ host: '127.0.0.1', port, noDelay: true });
  const frame = new Uint8Array(1_024);
  const roundTrip = await costOf(
    () => new Promise((resolve) => socket.once('data', resolve).write(frame)),
  );
  socket.end();
  const wal = segmentWal({ path });
  await wal.open();
  let index = 0;
  const sync = await costOf(() => {
    const entries = [new LogEntry(++index, 1, EntryKind.normal, batch, 0, batch.length)];
    return wal.write({ writes: [partitionWrite(1, { entries })], meta: new Map(), sync: true });
  });
  await wal.close();
  return { frameMicros: roundTrip.micros / 2, syncMicros: sync.micros, syncMs: sync.ms };
}

async function costOf(call: () => Promise<unknown>): Promise<{ micros: number; ms: number }> {
  const [micros, ms]: [number[], number[]] = [[], []];
  for (let round = 0; round < roundCount; round++) {
    const startMicros = cpuMicros();
    for (let count = 0; count < callsPerRound; count++) {
      const startMs = performance.now();
      await call();
      ms.push(performance.now() - startMs);
    }
    micros.push((cpuMicros() - startMicros) / callsPerRound);
  }
  return { micros: median(micros), ms: median(ms) };
}
