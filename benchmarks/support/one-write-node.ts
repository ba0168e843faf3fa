// One node of `one-write.ts`. It notes when entries pass its ports. For each number of milliseconds
// that its parent sends, it waits so long, and answers with the moments of that time.

import { setTimeout as pause } from 'node:timers/promises';
import { must } from '../../src/base/assert.ts';
import { staticDiscovery } from '../../src/discovery/static.ts';
import { openNode } from '../../src/index.ts';
import type { Wal } from '../../src/ports/wal.ts';
import { socketTransport } from '../../src/transport/socket.ts';
import { segmentWal } from '../../src/wal/segment.ts';
import { type WatchedFrame, type Way, watchedTransport } from './watched-transport.ts';

export interface OneWriteTask {
  readonly nodeId: string;
  readonly members: Readonly<Record<string, string>>;
  readonly path: string;
  readonly isCaller: boolean;
}

export type HandOff =
  | 'called'
  | `${'append' | 'answer'} ${Way}`
  | `store ${'begun' | 'ended'}`
  | 'applied'
  | 'returned';

export type Moment = readonly [name: HandOff, index: number, atMicros: number];

const momentsMax = 200_000;
let moments: Moment[] = [];

function nowMicros(): number {
  return Number(process.hrtime.bigint()) / 1_000;
}

function note(name: HandOff, index: number | undefined, atMicros = nowMicros()): void {
  if (index !== undefined && moments.length < momentsMax) moments.push([name, index, atMicros]);
}

function noteFrame(way: Way, { frame: { items } }: WatchedFrame): void {
  for (const item of items) {
    if (item.kind !== 'raft' || item.partitionId !== 1) continue;
    const { message } = item;
    if (message.type === 'appendEntries') note(`append ${way}`, message.entries[0]?.index);
    if (message.type === 'appendEntriesResponse') note(`answer ${way}`, message.index);
  }
}

function watchedWal(wal: Wal): Wal {
  return {
    ...wal,
    async write(batch) {
      const index = batch.writes.find(({ partitionId }) => partitionId === 1)?.entries[0]?.index;
      note('store begun', index);
      await wal.write(batch);
      note('store ended', index);
    },
  };
}

process.on('disconnect', () => process.exit(0));
process.on('message', (waitMs) => {
  moments = [];
  void pause(waitMs as number).then(() => process.send?.(moments));
});

const { nodeId, members, path, isCaller } = JSON.parse(process.argv[2] ?? '') as OneWriteTask;
const node = await openNode({
  nodeId,
  listen: must(members[nodeId], 'a node is a member'),
  partitions: 1,
  wal: watchedWal(segmentWal({ path })),
  transport: watchedTransport(socketTransport(), noteFrame),
  discovery: staticDiscovery(members),
  stateMachine: () => ({ apply: (entries) => note('applied', entries[0]?.index) }),
});

if (isCaller) {
  await node.read(1);
  await node.transferLeadership(1, nodeId);
  for (const data = new Uint8Array(16); ; ) {
    const calledAt = nowMicros();
    const { index } = await node.replicate(1, 'bench', data, { forward: false });
    note('returned', index);
    note('called', index, calledAt);
  }
}
