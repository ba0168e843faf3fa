// The contract of `StateMachine`, as tests for any runner: `stateMachineContract({ test },
// factory)`. Replicas stay equal only if state and results follow from the entries alone, however
// the entries are batched, and if a snapshot holds the whole state. The commands are drawn from
// seeds, which the names of the tests show.

import assert from 'node:assert/strict';
import { must } from '../../../base/assert.ts';
import type { Random } from '../../../base/random.ts';
import { nextTurn } from '../../../base/sleep.ts';
import type { CommittedEntry, SnapshotBytes, StateMachine } from '../../../ports/state-machine.ts';
import { systemClock } from '../../../time/system-clock.ts';
import { findChangingRead } from '../../determinism/changing-reads.ts';
import { dependenceText, findDependence } from '../../determinism/dependence.ts';
import { shown } from '../../determinism/differences.ts';
import { withDisguises } from '../../determinism/disguises.ts';
import { bytesOfSnapshot } from '../../snapshot-bytes.ts';
import { type ContractRunner, rulesOf, withCleanUp } from '../runner.ts';
import {
  applied,
  type Bench,
  benchOf,
  type MachineUnderTest,
  type Rule,
  restoreOf,
  type StateMachineSubject,
  snapshotOf,
  sourceOf,
} from './bench.ts';
import { defineStateReports } from './figures.ts';
import { defineRanges } from './ranges.ts';
import { StoreDirectories } from './store-directories.ts';
import { defineStores } from './stores.ts';

export type { StateMachineSubject } from './bench.ts';

export interface StateMachineContractOptions {
  /** Seeds of the commands (default 1 … 3): every rule is tried with each of them. */
  readonly seeds?: readonly number[];
  /** Commands per seed (default 200). */
  readonly commandsPerSeed?: number;
  /** Whether the machine has snapshots (default true). If not, the subject needs `state`. */
  readonly snapshots?: boolean;
  /**
   * Whether the machine has `snapshotRange` and `restoreRange` (default false). Its commands must
   * leave keys all over the hashes, and the compared state must consist of the keys alone.
   */
  readonly ranges?: boolean;
}

/**
 * Names and runs every test of the contract.
 *
 * @param open makes a fresh subject for each test
 */
export function stateMachineContract<Machine extends StateMachine>(
  runner: ContractRunner,
  open: () => Promise<StateMachineSubject<Machine>>,
  options: StateMachineContractOptions = {},
): void {
  const { seeds = [1, 2, 3], commandsPerSeed = 200, snapshots = true, ranges = false } = options;
  const withSubject = rulesOf(runner, open);
  for (const seed of seeds) {
    const rule: Rule = (name, body) =>
      withSubject(`${name} (seed ${seed})`, (subject) => {
        const stores = new StoreDirectories();
        const bench = benchOf(subject, stores, { seed, commandCount: commandsPerSeed });
        return withCleanUp(
          () => body(bench),
          () => stores.dispose(),
        );
      });
    defineApply(rule);
    defineClients(rule);
    defineStateReports(rule);
    if (snapshots) defineSnapshots(rule);
    else defineNoSnapshots(rule);
    if (ranges) defineRanges(rule);
    if (snapshots) defineStores(rule, ranges);
  }
}

function defineApply(rule: Rule): void {
  rule('the commands change the state', async (bench) => {
    const tested = await bench.newMachine();
    const first = await tested.state();
    await tested.apply(bench.entries());
    assert.notDeepStrictEqual(await tested.state(), first, 'otherwise no rule says anything');
  });

  rule('neither the clock nor randomness changes a result or the state', async (bench) => {
    const nameOf = ({ index, type }: CommittedEntry): string => `entry ${index} of type "${type}"`;
    const replay = { entries: () => bench.entries(), nameOf };
    const dependence = await withDisguises(() => findDependence(bench.specimen, replay));
    if (dependence.difference !== undefined) assert.fail(dependenceText(dependence));
  });

  rule('equal entries give equal results and equal states, whenever they come', async (bench) => {
    const one = await applied(bench, [bench.entries()]);
    await wallClockMoved();
    const other = await applied(bench, [bench.entries()]);
    await expectEqual(other, one);
  });

  rule('how entries are cut into batches changes neither results nor state', async (bench) => {
    const whole = await applied(bench, [bench.entries()]);
    const singly = bench.entries().map((entry) => [entry]);
    await expectEqual(await applied(bench, singly), whole);
    for (let round = 0; round < 3; round++) {
      const pages = randomBatchesOf(bench.entries(), bench.random());
      await expectEqual(await applied(bench, pages), whole);
    }
  });

  rule('apply returns one result per entry, or nothing', async (bench) => {
    // `MachineUnderTest.apply` checks each batch. This test adds that either all batches return
    // results or none does.
    const entries = bench.entries();
    const { results } = await applied(bench, randomBatchesOf(entries, bench.random()));
    assert.ok(
      results.length === entries.length || results.length === 0,
      `${results.length} results for ${entries.length} entries: all batches have results, or none`,
    );
  });

  rule('an empty batch changes nothing', async (bench) => {
    const tested = await bench.newMachine();
    const [first = [], ...rest] = randomBatchesOf(bench.entries(), bench.random());
    await tested.apply([]);
    await tested.apply(first);
    const before = await tested.state();
    await tested.apply([]);
    assert.deepStrictEqual(await tested.state(), before);
    for (const page of rest) await tested.apply(page);
    await expectEqual(tested, await applied(bench, [bench.entries()]));
  });

  rule('restored entries have the same effect as new ones', async (bench) => {
    const fresh = await applied(bench, [bench.entries()]);
    await expectEqual(await applied(bench, [bench.entries({ restored: true })]), fresh);
  });

  for (const kind of ['bytes', 'buffer'] as const) {
    const how = kind === 'bytes' ? 'a plain view' : 'a Node.js buffer';
    rule(`what is kept of an entry's data is a copy, when it comes as ${how}`, async (bench) => {
      const untouched = await applied(bench, [bench.entries({ kind })]);
      const tested = await bench.newMachine();
      const results: unknown[] = [];
      for (const page of randomBatchesOf(bench.entries({ kind }), bench.random())) {
        await tested.apply(page);
        // Results may be views of the entry's data, so they are copied before that is overwritten.
        results.push(...structuredClone(tested.results.splice(0)));
        for (const { data } of page) new Uint8Array(data.buffer).fill(0xa5);
      }
      assert.deepStrictEqual(results, structuredClone(untouched.results));
      assert.deepStrictEqual(await tested.state(), await untouched.state());
    });
  }

  rule('the data of an entry is left as it was', async (bench) => {
    const given = bench.entries();
    await applied(bench, randomBatchesOf(given, bench.random()));
    for (const [at, { index, data }] of bench.entries().entries()) {
      const entry = must(given[at], 'a seed gives the same entries every time');
      assert.deepStrictEqual(entry.data.buffer, data.buffer, `the buffer of entry ${index}`);
    }
  });
}

function defineSnapshots(rule: Rule): void {
  rule('taking a snapshot does not disturb what is applied later', async (bench) => {
    const withoutSnapshots = await applied(bench, [bench.entries()]);
    const withSnapshots = await bench.newMachine();
    for (const page of randomBatchesOf(bench.entries(), bench.random())) {
      await withSnapshots.apply(page);
      await snapshotOf(withSnapshots.machine);
    }
    await expectEqual(withSnapshots, withoutSnapshots);
  });

  rule('a snapshot does not change when the machine goes on', async (bench) => {
    const tested = await bench.newMachine();
    const kept: { readonly bytes: Uint8Array; readonly copy: Uint8Array }[] = [];
    for (const page of randomBatchesOf(bench.entries(), bench.random())) {
      const bytes = await snapshotOf(tested.machine);
      kept.push({ bytes, copy: new Uint8Array(bytes) });
      await tested.apply(page);
    }
    for (const { bytes, copy } of kept) assert.deepStrictEqual(new Uint8Array(bytes), copy);
  });

  rule('a machine that was restored goes on as if it had never stopped', async (bench) => {
    await checkRestorePoints(bench, () => bench.newMachine());
  });

  rule('restore replaces everything that was there', async (bench) => {
    await checkRestorePoints(bench, async () => {
      const used = await bench.newMachine();
      await used.apply(bench.otherEntries());
      used.results.length = 0;
      return used;
    });
  });

  rule('a snapshot of a restored machine restores the same state again', async (bench) => {
    const first = await applied(bench, [bench.entries()]);
    let tested = first;
    for (let generation = 0; generation < 2; generation++) {
      const data = await snapshotOf(tested.machine);
      tested = await bench.newMachine();
      await restoreOf(tested.machine, data);
      assert.deepStrictEqual(await tested.state(), await first.state());
    }
  });

  rule('a snapshot restores in pieces of any length', async (bench) => {
    const first = await applied(bench, [bench.entries()]);
    const data = await snapshotOf(first.machine);
    for (const pieceBytes of [1 + bench.random().below(40), 4_096]) {
      const tested = await bench.newMachine();
      await restoreOf(tested.machine, data, pieceBytes);
      assert.deepStrictEqual(await tested.state(), await first.state(), `pieces of ${pieceBytes}`);
    }
  });

  rule('a snapshot of concurrentSnapshots is not disturbed by what is applied', async (bench) => {
    const tested = await bench.newMachine();
    // Half of the entries give the snapshot several pieces, and many follow its first piece.
    const entries = bench.entries();
    await tested.apply(entries.splice(0, entries.length >> 1));
    const rest = [
      entries.splice(0, entries.length >> 1),
      ...randomBatchesOf(entries, bench.random()),
    ];
    if (tested.machine.concurrentSnapshots !== true) return;
    const before = await tested.state();
    const bytes = await readInterleaved(await sourceOf(tested.machine), async () => {
      await tested.apply(rest.shift() ?? []);
    });
    for (const page of rest) await tested.apply(page);
    const restored = await bench.newMachine();
    await restoreOf(restored.machine, bytes);
    assert.deepStrictEqual(await restored.state(), before);
    await expectEqual(tested, await applied(bench, [bench.entries()]));
  });

  rule('a snapshot that is not read to its end disturbs nothing', async (bench) => {
    const tested = await bench.newMachine();
    for (const page of randomBatchesOf(bench.entries(), bench.random())) {
      await tested.apply(page);
      const source = await sourceOf(tested.machine);
      if (source instanceof Uint8Array) continue;
      for await (const piece of source) {
        assert.ok(piece instanceof Uint8Array, 'a piece is a Uint8Array');
        break;
      }
    }
    await expectEqual(tested, await applied(bench, [bench.entries()]));
  });
}

function defineNoSnapshots(rule: Rule): void {
  rule('a machine without snapshots has neither snapshot nor restore', async (bench) => {
    const { machine } = await bench.newMachine();
    assert.ok(machine.snapshot === undefined, 'it has no snapshot()');
    assert.ok(machine.restore === undefined, 'it has no restore()');
  });
}

/** Rules for machines with `accepts` or `query`, to which remote callers may send anything. */
function defineClients(rule: Rule): void {
  rule('what the machine accepts of a client, apply takes', async (bench) => {
    const tested = await bench.newMachine();
    if (tested.machine.accepts === undefined) return;
    const random = bench.random();
    let acceptedCount = 0;
    let index = 0;
    for (const entry of bench.entries()) {
      const sent = [entry.data, ...Array.from({ length: 4 }, () => garbled(entry.data, random))];
      for (const [at, data] of sent.entries()) {
        const before = new Uint8Array(data);
        const isAccepted = accepts(tested.machine, entry.type, data);
        assert.deepStrictEqual(new Uint8Array(data), before, 'accepts leaves the data as it was');
        if (!isAccepted) continue;
        if (at === 0) acceptedCount += 1;
        index += 1;
        await tested.apply([{ ...entry, index, data }]);
      }
    }
    assert.ok(acceptedCount > 0, 'some of the valid commands are accepted');
  });

  rule('neither accepts nor query changes anything', async (bench) => {
    const tested = await bench.newMachine();
    const random = bench.random();
    for (const entry of bench.entries()) {
      const { machine } = tested;
      const query = (): Uint8Array => bench.query(random, machine);
      const requests = machine.query === undefined ? [] : [query(), garbled(query(), random)];
      const mistake = await findChangingRead(bench.specimen, machine, [
        ...(machine.accepts === undefined
          ? []
          : [{ name: 'accepts()', run: () => accepts(machine, entry.type, entry.data) }]),
        ...requests.map((request) => ({
          name: `the query ${shown(Buffer.from(request).toString('latin1'))}`,
          run: () => machine.query?.(request),
        })),
      ]);
      if (mistake !== undefined) assert.fail(mistake);
      await tested.apply([entry]);
    }
    await expectEqual(tested, await applied(bench, [bench.entries()]));
  });

  rule('equal states answer a query equally', async (bench) => {
    const one = await applied(bench, [bench.entries()]);
    const other = await applied(bench, [bench.entries()]);
    const random = bench.random();
    for (let round = 0; round < 20; round++) {
      const query = bench.query(random, one.machine);
      const answer = await answerTo(one.machine, new Uint8Array(query));
      assert.deepStrictEqual(await answerTo(other.machine, query), answer);
    }
  });
}

/** As the node interprets the result: only `true` accepts. */
function accepts(machine: StateMachine, type: string, data: Uint8Array): boolean {
  try {
    return machine.accepts?.(type, data) === true;
  } catch {
    return false;
  }
}

/** The answer's bytes; undefined when the query was refused. */
async function answerTo(machine: StateMachine, query: Uint8Array): Promise<Uint8Array | undefined> {
  let answer: unknown;
  try {
    answer = await machine.query?.(query);
  } catch {
    return undefined;
  }
  if (machine.query === undefined) return undefined;
  assert.ok(answer instanceof Uint8Array, 'query answers with bytes');
  return new Uint8Array(answer);
}

/** Changes, shortens or extends the bytes a little. */
function garbled(bytes: Uint8Array, random: Random): Uint8Array {
  const garbage = Array.from({ length: random.below(4) }, () => random.below(256));
  const cut = bytes.subarray(
    0,
    random.below(3) === 0 ? random.below(bytes.byteLength + 1) : undefined,
  );
  const changed = Uint8Array.from([...cut, ...garbage]);
  const at = random.below(changed.byteLength + 1);
  if (at < changed.byteLength) changed[at] = random.below(256);
  return changed;
}

/**
 * Takes snapshots after no entry, after all entries, and at some points between. Each snapshot is
 * restored into a machine from `into`, which then applies the remaining entries.
 */
async function checkRestorePoints(
  bench: Bench,
  makeTarget: () => Promise<MachineUnderTest>,
): Promise<void> {
  const uninterrupted = await applied(bench, [bench.entries()]);
  const count = bench.entries().length;
  const random = bench.random();
  for (const cut of [0, 1, random.below(count), random.below(count), count]) {
    const stopped = await applied(bench, [bench.entries().slice(0, cut)]);
    const tested = await makeTarget();
    await restoreOf(tested.machine, await snapshotOf(stopped.machine));
    assert.deepStrictEqual(await tested.state(), await stopped.state(), `restored behind ${cut}`);
    await tested.apply(bench.entries().slice(cut));
    assert.deepStrictEqual(
      [...stopped.results, ...tested.results],
      uninterrupted.results,
      `cut ${cut}`,
    );
    assert.deepStrictEqual(
      await tested.state(),
      await uninterrupted.state(),
      `went on behind ${cut}`,
    );
  }
}

async function expectEqual(actual: MachineUnderTest, expected: MachineUnderTest): Promise<void> {
  assert.deepStrictEqual(actual.results, expected.results);
  assert.deepStrictEqual(await actual.state(), await expected.state());
}

/** Cuts a list into pages of 1 … 20 items. */
function randomBatchesOf<Item>(items: readonly Item[], random: Random): Item[][] {
  const pages: Item[][] = [];
  for (let from = 0; from < items.length;) {
    const end = from + 1 + random.below(20);
    pages.push(items.slice(from, end));
    from = end;
  }
  return pages;
}

/** Waits until a machine that reads the clock would see another time. */
async function wallClockMoved(): Promise<void> {
  const startMs = systemClock.wallMs();
  while (systemClock.wallMs() === startMs) {
    await nextTurn(systemClock);
  }
}

/** Takes a snapshot piece by piece; `between` is called before every piece but the first. */
async function readInterleaved(
  source: SnapshotBytes,
  between: () => Promise<void>,
): Promise<Uint8Array> {
  if (source instanceof Uint8Array) return source;
  async function* pieces(): AsyncGenerator<Uint8Array> {
    for await (const piece of source as Iterable<Uint8Array> | AsyncIterable<Uint8Array>) {
      yield piece;
      await between();
    }
  }
  return bytesOfSnapshot(pieces());
}
