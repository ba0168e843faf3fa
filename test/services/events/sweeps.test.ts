// The rules by which a journal is trimmed, on generated logs. Two replicas apply each log, one in
// memory and one in SQLite, and are restored from their own snapshots now and then.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encode } from '../../../src/base/codec.ts';
import { allHashes, spanAt, uniformSpans, update } from '../../../src/base/hash-spans.ts';
import { seededRandom } from '../../../src/base/random.ts';
import { hashOfKey } from '../../../src/cluster/hash-ranges.ts';
import { serviceStepCodec, serviceStepType } from '../../../src/ports/service-steps.ts';
import type { ProposalInput } from '../../../src/ports/state-machine.ts';
import { Failure } from '../../../src/services/commands/outcome.ts';
import { type ConsumerStep, consumerCall } from '../../../src/services/service/consumers.ts';
import { hashRange } from '../../../src/services/service/deliveries.ts';
import { callType, encodeCall } from '../../../src/services/service/formats.ts';
import { checkServiceInvariants } from '../../../src/services/service/invariants.ts';
import { sweepLimits } from '../../../src/services/service/journal-sweep.ts';
import { resumePositionsOf } from '../../../src/services/service/pages.ts';
import type { JournalRecord } from '../../../src/services/service/store.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import { bytesOfSnapshot, snapshotDataOf } from '../../../src/testing/snapshot-bytes.ts';
import { timestampAt } from '../../../src/time/timestamp.ts';
import { bytesOf, eventsOf, storeOf, unhandledOf, walksOf } from '../../support/journal-probe.ts';
import { lowerLimits } from '../../support/lower-limits.ts';
import { outboxOf, type stores } from '../../support/outbox.ts';
import { sqliteReplica } from '../../support/sqlite-replica.ts';
import { seedsOf } from '../../support/test-size.ts';

const keyRouting = 'key';
const keys = 'abcdefgh'.split('');
const bytesMax = 4_000;
/** Every record has this size. */
const recordBytes = 100;
const lowered = { stepBytes: 8 * recordBytes, stepPositions: 12 };
const sweepStep = {
  type: serviceStepType,
  data: encode(serviceStepCodec, { kind: 'sweep', keyRouting }),
};

function consumerEntry(step: ConsumerStep): ProposalInput {
  const call = { name: consumerCall, key: '', firstVersion: 1, lastVersion: 1, inputs: [step] };
  return { type: callType, data: encodeCall(call) };
}

/** What a run has reached, so that the test can tell that it has tried every rule. */
type Reached = Set<'passed' | 'overtaken' | 'refused' | 'paused'>;

async function runLog(seed: number, kinds: readonly (typeof stores)[number][], reached: Reached) {
  const random = seededRandom(seed);
  const bounds = {
    bytesMax,
    keptMs: oneOf(random, [0, 5_000]),
    keptBytes: oneOf(random, [0, 500]),
  };
  const services = kinds.map((kind) => outboxOf(kind, bounds));
  await using disposing = new AsyncDisposableStack();
  const machines = services.map((service) => disposing.use(sqliteReplica(service)).machine);
  const [[service], [machine]] = [services, machines];
  assert.ok(service !== undefined && machine !== undefined);
  const store = storeOf(machine);
  const consumers = ['one', 'two'].slice(random.below(2)).map((name) => {
    const [isGuarded, hasExceeded] = [random.below(2) === 0, false];
    return { name, isGuarded, hasExceeded, stuck: [] as string[], isAbsent: false };
  });
  const emitted: JournalRecord[] = [];
  let [index, timeMs] = [0, Date.UTC(2030, 0, 1)];
  const isSweeping = (): boolean => store.header.marks.sweeps?.event.sweep != null;

  async function apply(input: ProposalInput): Promise<void> {
    const place = { partitionId: 1, index: ++index, term: 1, timestamp: timestampAt(timeMs) };
    const [wasSweeping, before] = [isSweeping(), eventsOf(store)];
    const results: unknown[] = [];
    for (const each of machines) {
      const applying = () => results.push(each.apply([{ ...place, ...input, restored: false }]));
      const readCount = walksOf(storeOf(each), applying).reduce((sum, count) => sum + count, 0);
      // One step for each kind, and the oldest record for each consumer that guards it.
      assert.ok(readCount <= 2 * 9 + consumers.length, `${readCount} records were read`);
    }
    const [[result]] = (await Promise.all(results)) as [[unknown]];
    const kept = eventsOf(store);
    emitted.push(...kept.filter(({ position }) => position > (emitted.at(-1)?.position ?? 0)));
    checkKept(kept);
    const dropped = before.filter(({ position }) => !kept.some((it) => it.position === position));
    const span = (dropped.at(-1)?.position ?? 0) - (dropped[0]?.position ?? 0);
    assert.ok(bytesOf(dropped) <= lowered.stepBytes && span < lowered.stepPositions);
    if (isSweeping()) reached.add('paused');
    if (!(result instanceof Failure) || result.error.code !== 'STATE_FULL') return;
    reached.add('refused');
    // A sweep that is under way may not have seen yet that a consumer has caught up.
    const isFull = ({ name, isGuarded, hasExceeded }: (typeof consumers)[number]): boolean =>
      isGuarded && (wasSweeping ? hasExceeded : bytesOf(unhandledOf(store, name, kept)) > bytesMax);
    assert.ok(consumers.some(isFull), 'a command was refused for a consumer within its limit');
  }

  function checkKept(kept: readonly JournalRecord[]): void {
    const { marks } = store.header;
    const positions = new Set(kept.map(({ position }) => position));
    const missing = emitted.filter(({ position }) => !positions.has(position));
    for (const { key, position } of missing) {
      const marked = spanAt(marks.droppedEvents, hashOfKey(key, keyRouting)).value;
      assert.ok(marked >= position, 'a cursor would miss an event without an error');
    }
    if (missing.some(({ position }) => position > (kept[0]?.position ?? Infinity)))
      reached.add('passed');
    for (const consumer of consumers) {
      const unhandled = unhandledOf(store, consumer.name, emitted);
      consumer.hasExceeded ||= bytesOf(unhandled) > bytesMax;
      const stored = marks.consumers.find(({ name }) => name === consumer.name);
      if (stored === undefined) continue;
      const cursor = { range: allHashes, positions: stored.positions, refusals: false };
      const isOvertaken = resumePositionsOf(marks, { ...cursor, from: 'first' }) === 'dropped';
      if (!isOvertaken) continue;
      reached.add('overtaken');
      assert.ok(consumer.hasExceeded && !consumer.isGuarded, 'a consumer has lost an event');
      consumer.isAbsent = true;
    }
  }

  async function acknowledge(consumer: (typeof consumers)[number]): Promise<void> {
    if (consumer.isAbsent) return;
    const positions = uniformSpans(Math.max(1, store.header.marks.lastPosition - random.below(3)));
    for (const key of consumer.stuck)
      update(positions, hashRange(hashOfKey(key, keyRouting)), () => 1);
    await apply(consumerEntry({ name: consumer.name, kind: 'acknowledge', runner: '', positions }));
  }

  async function restoreOne(): Promise<void> {
    const each = oneOf(random, machines);
    const bytes = await bytesOfSnapshot((await each.snapshot()) as never);
    await each.restore(snapshotDataOf(bytes));
  }

  async function finishSweeps(): Promise<void> {
    for (let count = 0; (await machine?.agenda())?._dueSteps?.includes('sweep'); count++) {
      assert.ok(count < 200, 'the sweeps come to rest');
      await apply(sweepStep);
    }
  }

  const send = (name: 'say' | 'deny', key: string) =>
    apply(service.encode({ name, input: key.padEnd(29, '.') }));
  await send('say', 'a');
  await apply(sweepStep);
  for (const { name, isGuarded } of consumers) {
    const cursor = { range: allHashes, positions: uniformSpans(0), refusals: false };
    await apply(consumerEntry({ name, kind: 'open', isHold: false, ...cursor, from: 'now' }));
    if (isGuarded) await apply(consumerEntry({ name, kind: 'configure', guarded: ['event'] }));
  }
  const [refusalPercent, hasLeader] = [oneOf(random, [0, 5, 50]), random.below(2) === 0];
  for (let round = 0; round < 400; round++) {
    timeMs += oneOf(random, [0, 0, 10, 300]);
    await send(random.below(100) < refusalPercent ? 'deny' : 'say', oneOf(random, keys));
    const consumer = oneOf(random, consumers);
    if (random.below(6) === 0) await acknowledge(consumer);
    if (random.below(60) === 0) consumer.stuck = keys.slice(0, oneOf(random, [0, 1, 2, 4, 8]));
    if (hasLeader && isSweeping() && random.below(2) === 0) await apply(sweepStep);
    if (random.below(150) === 0) await restoreOne();
    // Appends alone must bound the journal, however slow the leader is. It grows during the pause
    // after a sweep, the sweep that finds a consumer's excess, and the one that drops it.
    const bytes = store.journal.tally.bytes.event;
    assert.ok(bytes <= (consumers.length + 3) * bytesMax, `the journal has ${bytes} bytes`);
  }
  for (const consumer of consumers) await acknowledge(Object.assign(consumer, { stuck: [] }));
  await finishSweeps();
  timeMs += 60_000;
  for (const { name } of consumers) await apply(consumerEntry({ name, kind: 'remove' }));
  await finishSweeps();
  timeMs += 60_000;
  await apply(sweepStep);
  await finishSweeps();
  assert.ok(store.journal.tally.bytes.event <= bounds.keptBytes);
  for (const other of machines.map(storeOf)) {
    checkServiceInvariants(other);
    assert.deepEqual([other.header.marks, eventsOf(other)], [store.header.marks, eventsOf(store)]);
  }
}

for (const [kinds, seeds] of [
  [['memory'], seedsOf(20, 2_000)],
  [['memory', 'SQLite'], seedsOf(6, 200)],
] as const)
  test(`in ${kinds.join(' and ')}, a consumer loses an event only if its unhandled events exceed the journal, and each entry reads few (slow)`, async (t) => {
    lowerLimits(t, sweepLimits, lowered);
    const reached: Reached = new Set();
    for (const seed of seeds)
      await runLog(seed, kinds, reached).catch((cause: unknown) => {
        throw new Error(`seed ${seed}`, { cause });
      });
    assert.deepEqual([...reached].sort(), ['overtaken', 'passed', 'paused', 'refused']);
  });
