// What does a typed machine cost? The CPU time of one small command on its caller and on each
// replica, and that of the snapshot, digest and restore of states of several shapes, with their
// longest step and their heap. Expected: a few microseconds a command and an object, and steps of a
// few milliseconds. Arguments: a count of entries, and shapes.

import process from 'node:process';
import { setImmediate } from 'node:timers/promises';
import { GCProfiler } from 'node:v8';
import { defineMachine, type SnapshotBytes, type StateMachine } from '../src/index.ts';

const [given = '300000', ...wanted] = process.argv.slice(2);
const count = Number(given);
const list = <Item>(item: (at: number) => Item): Item[] =>
  Array.from({ length: count }, (_, at) => item(at));
/** A flat string, as those of commands are. */
const nameOf = (at: number): string => Buffer.from(`customer-${at}`).toString();

const shapes: Readonly<Record<string, () => unknown>> = {
  numbers: () => new Map(list((at) => [nameOf(at), at])),
  records: () => new Map(list(nameOf).map((name, balance) => [name, { name, balance }])),
  orders: () => new Map(list((at) => [at, { user: nameOf(at), seats: [at % 50], paid: true }])),
  equal: () => list(() => ({ count: 0 })),
  chain: () => list(Number).reduce<object>((next) => ({ next }), {}),
  dictionary: () => Object.fromEntries(list((at) => [nameOf(at), at])),
  text: () => Buffer.alloc(100 * count, 'süß €').toString(),
  bytes: () => new Uint8Array(100 * count).fill(7),
};

function cpuMs(): number {
  const { user, system } = process.threadCpuUsage();
  return (user + system) / 1_000;
}

function heapMiB(): number {
  globalThis.gc?.();
  return process.memoryUsage().heapUsed / 2 ** 20;
}

function applyAll(machine: StateMachine, inputs: readonly { type: string; data: Uint8Array }[]) {
  const place = { partitionId: 1, term: 1, timestamp: 0, restored: false };
  return machine.apply(inputs.map(({ type, data }, index) => ({ type, data, index, ...place })));
}

/** The CPU time of some work, and its longest time between two turns without V8's collections. */
async function timed(work: () => unknown): Promise<string> {
  let isDone = false;
  let longestMs = 0;
  const startMs = cpuMs();
  const working = setImmediate()
    .then(work)
    .finally(() => (isDone = true));
  while (!isDone) {
    const profiler = new GCProfiler();
    profiler.start();
    const turnMs = cpuMs();
    await setImmediate();
    const collectingMs = profiler
      .stop()
      .statistics.reduce((sum, { cost }) => sum + cost / 1_000, 0);
    longestMs = Math.max(longestMs, cpuMs() - turnMs - collectingMs);
  }
  await working;
  return `${(cpuMs() - startMs).toFixed(0)} ms (step ${longestMs.toFixed(0)})`;
}

async function* inTurns(source: SnapshotBytes = []): AsyncGenerator<Uint8Array> {
  for await (const piece of source instanceof Uint8Array ? [source] : source)
    yield await setImmediate(piece);
}

async function piecesOf(source: SnapshotBytes | undefined): Promise<Uint8Array[]> {
  const pieces: Uint8Array[] = [];
  for await (const piece of inTurns(source)) pieces.push(piece);
  return pieces;
}

async function measureCommands(): Promise<void> {
  const bank = defineMachine({
    initial: () => new Map<string, object>(),
    apply: (accounts, account: { name: string; balance: number }) =>
      accounts.set(account.name, account).size,
  });
  const startMs = cpuMs();
  const inputs = Array.from({ length: 100_000 }, (_, balance) =>
    bank.encode({ name: `user ${balance}`, balance }),
  );
  const encodedMs = cpuMs();
  await applyAll(bank(), inputs);
  const [encode, apply] = [encodedMs - startMs, cpuMs() - encodedMs].map((ms) =>
    (ms / 100).toFixed(1),
  );
  process.stdout.write(`a command: ${encode} µs to encode, ${apply} µs to apply\n`);
}

async function measureShape(name: string, make: () => unknown): Promise<void> {
  const holder = defineMachine({
    initial: (): { value?: unknown } => ({}),
    apply: (state) => void Object.assign(state, { value: make() }),
  });
  const machine = holder();
  const emptyMiB = heapMiB();
  await applyAll(machine, [holder.encode(null)]);
  const stateMiB = heapMiB() - emptyMiB;
  let pieces: Uint8Array[] = [];
  const snapshot = await timed(async () => {
    pieces = await piecesOf(await machine.snapshot?.());
  });
  const { stateBytes = 0, spareHeapBytes = 0 } = machine.memoryUse?.() ?? {};
  const restore = await timed(() =>
    machine.restore?.({
      byteLength: stateBytes,
      [Symbol.asyncIterator]: () => inTurns(pieces),
      bytes: async () => Buffer.concat(pieces),
    }),
  );
  pieces = [];
  const restoredMiB = heapMiB() - emptyMiB;
  const digest = await timed(async () => piecesOf(await machine.stateDigest?.()));
  const [state, restored, spare] = [stateMiB, restoredMiB, spareHeapBytes / 2 ** 20].map(
    Math.round,
  );
  process.stdout.write(
    `${name}: snapshot ${snapshot}, restore ${restore}, digest ${digest}; heap ${state} MiB, restored ${restored}, spare ${spare}\n`,
  );
}

if (wanted.length === 0) await measureCommands();
for (const [name, make] of Object.entries(shapes))
  if (wanted.length === 0 || wanted.includes(name)) await measureShape(name, make);
