// What does the comparison of replicas cost? Three nodes in this process take puts of 100 bytes
// into a typed Map, with default checkpoints. It prints the share of their CPU time that goes into
// digests, and into snapshots, whose pass also gives the digest of a checkpoint. Expected: well
// under 3 % for the digests. Argument: the seconds of each row.

import process from 'node:process';
import { staticDiscovery } from '../src/discovery/static.ts';
import { defineMachine, openNode, type SnapshotBytes, type StateMachine } from '../src/index.ts';
import { memoryNetwork } from '../src/transport/memory.ts';
import { memoryWal } from '../src/wal/memory.ts';

const seconds = Number(process.argv[2] ?? 60);
const inFlight = 512;
const members = { a: 'a:1', b: 'b:1', c: 'c:1' };

const store = defineMachine({
  initial: () => new Map<string, string>(),
  apply: (values, { key, value }: { key: string; value: string }) => void values.set(key, value),
});

function cpuMs(): number {
  const { user, system } = process.threadCpuUsage();
  return (user + system) / 1_000;
}

/** The same pieces. The CPU time that they take is added to `spent`. */
function* timed(source: SnapshotBytes | undefined, spent: { ms: number }): Iterable<Uint8Array> {
  const pieces = (source as Iterable<Uint8Array>)[Symbol.iterator]();
  for (;;) {
    const beganMs = cpuMs();
    const next = pieces.next();
    spent.ms += cpuMs() - beganMs;
    if (next.done === true) return;
    yield next.value;
  }
}

async function measure(keyCount: number): Promise<Record<string, number>> {
  const [digests, snapshots] = [{ ms: 0 }, { ms: 0 }];
  const stateMachine = (): StateMachine => {
    const machine = store();
    return {
      ...machine,
      // The pieces are timed in one pass over the state itself.
      captureWithin: () => [],
      stateDigest: async () => timed(await machine.stateDigest?.(), digests),
      snapshot: async () => timed(await machine.snapshot?.(), snapshots),
    };
  };
  const network = memoryNetwork();
  const opening = Object.entries(members).map(([nodeId, listen]) => {
    const adapters = { wal: memoryWal(), transport: network.transport() };
    return openNode({
      nodeId,
      listen,
      ...adapters,
      discovery: staticDiscovery(members),
      stateMachine,
    });
  });
  const nodes = await Promise.all(opening);
  const leaderId = await nodes[0]?.waitForLeader(1);
  const leader = nodes.find(({ nodeId }) => nodeId === leaderId);
  const [beganMs, endMs] = [cpuMs(), performance.now() + 1_000 * seconds];
  let count = 0;
  const write = async (): Promise<void> => {
    while (performance.now() < endMs) {
      const command = { key: `key-${count++ % keyCount}`, value: String(count).padEnd(100, '.') };
      await leader?.partition(1, store).replicate(command);
    }
  };
  await Promise.all(Array.from({ length: inFlight }, write));
  const allMs = cpuMs() - beganMs;
  const counted = leader?.metrics().find(({ name }) => name === 'kommander.comparisons');
  await Promise.all(nodes.map((node) => node.close()));
  return {
    keys: keyCount,
    'writes/s': Math.round(count / seconds),
    comparisons: counted?.points[0]?.value ?? 0,
    'digests %': Math.round((1_000 * digests.ms) / allMs) / 10,
    'snapshots %': Math.round((1_000 * snapshots.ms) / allMs) / 10,
  };
}

const rows = [];
for (const keyCount of [1_000, 25_000, 100_000]) rows.push(await measure(keyCount));
console.table(rows);
