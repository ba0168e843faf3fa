// Generated functions with several calls of `flow.map`, beside and within each other, are replayed
// after a deployment has lowered their concurrency.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as fc from 'fast-check';
import { defineWorkflow, type Flow } from '../../src/workflows/index.ts';
import { lostStepsOf } from '../../src/workflows/worker/lost-steps.ts';
import type { HistoryEntry } from '../../src/workflows/worker/records.ts';
import { Replay } from '../../src/workflows/worker/replay.ts';
import '../support/property-seed.ts';
import { sized } from '../support/test-size.ts';
import { done, failed } from '../support/workflow-service.ts';

/** A step, or a map over other parts. With a concurrency of 1, that is a sequence. */
type Part = 'step' | { parts: Part[]; concurrency: number; loweredBy: number; isCaught: boolean };

function mapsOf(item: fc.Arbitrary<Part>): fc.Arbitrary<Part> {
  return fc.record({
    parts: fc.array(fc.oneof(fc.constant('step' as const), item), { minLength: 2, maxLength: 5 }),
    concurrency: fc.integer({ min: 1, max: 3 }),
    loweredBy: fc.nat(2),
    isCaught: fc.boolean(),
  });
}

async function replayOf(body: (flow: Flow) => Promise<unknown>, history: readonly HistoryEntry[]) {
  const script = { run: 'w/a', uid: '', stamp: '', length: 0, entries: [] };
  const replay = new Replay(defineWorkflow('w', body), script);
  for (const entry of history) replay.addEntry(entry);
  await replay.advance();
  return replay;
}

/** One version of a program, and the items that the latest call of its function has begun. */
class Code {
  begun: string[] = [];
  /** Beyond the concurrency of their map, or after its error. */
  extra: string[] = [];
  readonly #isLowered: boolean;

  constructor(isLowered: boolean) {
    this.#isLowered = isLowered;
  }

  run(flow: Flow, program: Part): Promise<unknown> {
    [this.begun, this.extra] = [[], []];
    return this.#perform(flow, program, 'item').then(() => flow.step('last', () => {}));
  }

  async #perform(flow: Flow, part: Part, name: string): Promise<unknown> {
    if (part === 'step') return await flow.step(name, () => {});
    const concurrency = Math.max(1, part.concurrency - (this.#isLowered ? part.loweredBy : 0));
    let freeCount = concurrency;
    const each = async (item: Part, at: number): Promise<void> => {
      this.begun.push(`${name}.${at}`);
      if (freeCount-- <= 0) this.extra.push(`${name}.${at}`);
      await this.#perform(flow, item, `${name}.${at}`);
      freeCount += 1;
    };
    return await flow.map(part.parts, each, { concurrency }).catch((error: unknown) => {
      freeCount = -Infinity;
      if (!part.isCaught) throw error;
    });
  }
}

test('a replay fits, and exceeds a lowered concurrency only for items that had begun (slow)', async () => {
  const programs = mapsOf(mapsOf(mapsOf(fc.constant('step'))));
  const outcomes = fc.array(fc.tuple(fc.nat(20), fc.nat(5)), { minLength: 1, maxLength: 12 });
  const property = fc.property(programs, outcomes, async (program, draws) => {
    const [older, newer] = [new Code(false), new Code(true)];
    const first = await replayOf((flow) => older.run(flow, program), []);
    const kept = await replayOf((flow) => new Code(true).run(flow, program), []);
    for (const [choice, luck] of draws) {
      const open = [...first.invocation.open.keys()];
      if (first.invocation.isFinished) break;
      const entry = (luck === 5 ? failed : done)(open[choice % open.length] ?? '');
      for (const replay of [first, kept]) {
        replay.addEntry(entry);
        await replay.advance();
        assert.equal(replay.invocation.stuckReason(), undefined);
      }
    }
    const second = await replayOf((flow) => newer.run(flow, program), first.records.entries);
    const neverBegun = newer.extra.filter((name) => !older.begun.includes(name));
    assert.deepEqual([second.invocation.stuckReason(), neverBegun], [undefined, []]);
  });
  await fc.assert(property, { numRuns: sized(300, 20_000) });
});

test('a takeover notes no item as lost that a long map beside a failed one has yet to begin', async () => {
  const steps = (flow: Flow, name: string, length: number) =>
    flow.map(Array.from({ length }), (_, at) => flow.step(`${name} ${at}`, () => {}), {
      concurrency: 1,
    });
  const replay = await replayOf(
    (flow) => Promise.all([steps(flow, 'reserve', 2), steps(flow, 'charge', 3_000)]),
    [done('reserve 1'), failed('reserve 0')],
  );
  const lost = (await lostStepsOf(replay)).map(({ name }) => name);
  assert.deepEqual(
    [replay.invocation.failure?.target, lost.slice(0, 3)],
    ['reserve 0', ['charge 0']],
  );
});

test('the inner maps of a lowered one do not use up the steps that a run may have open', async () => {
  const numbers = Array.from({ length: 100 }, (_, at) => at);
  const oneByOne = (flow: Flow, each: (at: number) => unknown) =>
    flow.map(numbers, each, { concurrency: 1 });
  const { invocation } = await replayOf(
    (flow) => oneByOne(flow, (row) => oneByOne(flow, (at) => flow.step(`${row} ${at}`, () => {}))),
    numbers.map((row) => done(`${row} 0`)),
  );
  assert.deepEqual([invocation.stuckReason(), invocation.open.size], [undefined, 100]);
});
