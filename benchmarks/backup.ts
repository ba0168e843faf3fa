// What does a continuous backup into a directory cost, and how long does a restore take? Clusters
// of three nodes in this process take turns with and without the option. Then one node writes a
// state of the given size, which is restored and opened. Values are random hexadecimal digits,
// which compress to about half. Expected: under 5 % of the rate. The restore needs three times its
// size on the disk.
//
//   npm run bench -- backup [--seconds 10] [--rounds 15] [--writers 64] [--restore-mib 5000]

import { randomBytes } from 'node:crypto';
import { mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { must } from '../src/base/assert.ts';
import { defineMachine, openNode, restoreBackup } from '../src/index.ts';
import { type Database, sqlite } from '../src/sqlite/index.ts';
import { memoryNetwork } from '../src/transport/memory.ts';
import { durableWal } from '../src/wal/durable.ts';
import { numberOf } from './support/arguments.ts';
import { median } from './support/statistics.ts';

const { values } = parseArgs({
  options: {
    seconds: { type: 'string', default: '10' },
    rounds: { type: 'string', default: '15' },
    writers: { type: 'string', default: '64' },
    'restore-mib': { type: 'string', default: '5000' },
  },
});
const seconds = numberOf('seconds', values.seconds, { min: 1, max: 3_600 });
const rounds = numberOf('rounds', values.rounds, { min: 1, max: 100 });
const writers = numberOf('writers', values.writers, { min: 1, max: 10_000 });
const restoreMib = numberOf('restore-mib', values['restore-mib'], { min: 1, max: 1_000_000 });
const valueBytes = 100;
const rowBytes = 65_536;
const patience = { timeoutMs: 600_000 };
const logger = (): void => {};

const pairs = defineMachine({
  initial: () => new Map<number, string>(),
  commands: {
    put(state: Map<number, string>, [key, value]: [number, string]) {
      state.set(key, value);
    },
  },
});
const rows = defineMachine({
  initial: sqlite({ schema: 'CREATE TABLE rows (value TEXT)' }),
  commands: {
    add: (db: Database, value: string) => db.run('INSERT INTO rows VALUES (?)', value).changes,
  },
});

const root = mkdtempSync(join(tmpdir(), 'kommander-bench-'));
try {
  const [plain, backedUp]: [Round[], Round[]] = [[], []];
  for (let round = 0; round < rounds; round++) {
    plain.push(await measureRate(false));
    backedUp.push(await measureRate(true));
  }
  const [without = 0, withIt = 0] = [plain, backedUp].map((all) => median(all.map((r) => r.rate)));
  console.log(`writes/s: ${without.toFixed()} without, ${withIt.toFixed()} with`);
  const costs = plain.map(({ rate }, round) => 100 * (1 - (backedUp[round]?.rate ?? 0) / rate));
  const range = `${Math.min(...costs).toFixed()} to ${Math.max(...costs).toFixed()}`;
  console.log(`cost: ${median(costs).toFixed(1)} % of the rate; in single rounds ${range} %`);
  const stored = median(backedUp.map((each) => each.storedShare)).toFixed(2);
  console.log(`bytes stored for a byte of a value: ${stored}`);
  console.log(`highest age: ${Math.max(...backedUp.map((each) => each.ageMsMax))} ms`);
  await measureRestore();
} finally {
  rmSync(root, { recursive: true, force: true });
}

interface Round {
  readonly rate: number;
  readonly storedShare: number;
  readonly ageMsMax: number;
}

async function measureRate(hasBackup: boolean): Promise<Round> {
  const path = mkdtempSync(join(root, 'rate-'));
  const to = join(path, 'backup');
  const network = memoryNetwork();
  const members = { a: 'a:1', b: 'b:1', c: 'c:1' };
  const nodes = await Promise.all(
    Object.entries(members).map(([nodeId, listen]) =>
      openNode({
        ...{ nodeId, listen, members, logger, machines: { pairs }, data: join(path, nodeId) },
        transport: network.transport(),
        backup: hasBackup ? { to } : undefined,
      }),
    ),
  );
  const node = must(nodes[0], 'there are three');
  const service = node.service(pairs);
  await service.put([0, ''], patience);
  // Otherwise the elections would decide in which rounds the commands are forwarded.
  for (const id of node.partitionIds()) await node.transferLeadership(id, node.nodeId);
  await sleep(2_000);
  let [count, ageMsMax] = [0, 0];
  const watch = setInterval(() => {
    ageMsMax = Math.max(ageMsMax, node.status({ limit: 0 }).backup?.ageMs ?? 0);
  }, 200);
  const endMs = performance.now() + 1_000 * seconds;
  const keepWriting = async (): Promise<void> => {
    while (performance.now() < endMs) await service.put([count++ % 10_000, randomText(valueBytes)]);
  };
  await Promise.all(Array.from({ length: writers }, keepWriting));
  clearInterval(watch);
  for (const each of nodes) await each.close();
  const storedShare = hasBackup ? bytesIn(to) / (count * valueBytes) : 0;
  rmSync(path, { recursive: true });
  return { rate: count / seconds, storedShare, ageMsMax };
}

async function measureRestore(): Promise<void> {
  const [from, data] = [join(root, 'large-backup'), join(root, 'restored')];
  const original = join(root, 'large');
  const options = { machines: { rows }, logger };
  const node = await openNode({ ...options, data: original, backup: { to: from } });
  const ageMs = (): number => node.status().backup?.ageMs ?? 0;
  for (let mib = 0; mib < restoreMib; mib++) {
    const add = (): Promise<unknown> => node.service(rows).add(randomText(rowBytes), patience);
    await Promise.all(Array.from({ length: 1_048_576 / rowBytes }, add));
    // A writer that outruns the backup would cause a gap, and one more copy of the whole state.
    while (ageMs() > 5_000) await sleep(100);
  }
  const writtenMs = performance.now();
  while (ageMs() > performance.now() - writtenMs) await sleep(100);
  await node.close();
  rmSync(original, { recursive: true });
  const startMs = performance.now();
  const elapsed = (): string => ((performance.now() - startMs) / 1_000).toFixed(1);
  await restoreBackup({
    from,
    wal: durableWal({ path: data }),
    nodeId: 'local',
    members: ['local'],
  });
  const filled = elapsed();
  await using _ = await openNode({ ...options, data });
  const share = (bytesIn(from) / (restoreMib * 1_048_576)).toFixed(2);
  console.log(
    `${restoreMib} MiB: ${share} stored, restored in ${filled} s, open after ${elapsed()} s`,
  );
}

function randomText(byteLength: number): string {
  return randomBytes(byteLength / 2).toString('hex');
}

function bytesIn(directory: string): number {
  const entries = readdirSync(directory, { recursive: true, withFileTypes: true });
  const files = entries.filter((entry) => entry.isFile());
  return files.reduce((sum, file) => sum + statSync(join(file.parentPath, file.name)).size, 0);
}
