// Lifetimes and leases in the key-value machine: against a plain model through snapshots, splits
// and merges, with wrong clocks, and as bytes.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { decode, encode } from '../../../base/codec.ts';
import { standstillMsMax } from '../../../base/log-time.ts';
import { seededRandom } from '../../../base/random.ts';
import { hashEnd, keyRange } from '../../../cluster/hash-ranges.ts';
import { serviceStepCodec, serviceStepType } from '../../../ports/service-steps.ts';
import { bytesOfSnapshot, snapshotDataOf } from '../../../testing/snapshot-bytes.ts';
import { timestampEpochMs, timestampsPerMs } from '../../../time/timestamp.ts';
import { commandEntryType, type Lifetime } from './command.ts';
import {
  type ExtendedCommand,
  encodeWrite,
  entryChangesMax,
  extendedCommandCodec,
} from './extended-command.ts';
import { firedMax, KeyValueMachine, type LeaseResult } from './machine.ts';
import { leasesCodec, requestCodec } from './requests.ts';

const startMs = Date.UTC(2026, 0, 1);
const yearMs = 365 * 86_400_000;
const lease = '9f'.repeat(16);
const value = Uint8Array.of(7);
const upper = keyRange({ fromHash: hashEnd / 2, endHash: hashEnd }, 'key');

/** A log with a clock. Every machine that it is given applies the same entry. */
class Log {
  nowMs = startMs;
  index = 0;

  apply(machines: readonly KeyValueMachine[], data: Uint8Array, type = commandEntryType): unknown {
    const timestamp = (this.nowMs - timestampEpochMs) * timestampsPerMs;
    const entry = { partitionId: 1, index: ++this.index, term: 1, timestamp, restored: false };
    return machines.map((machine) => machine.apply([{ ...entry, type, data }])[0])[0];
  }

  write(machine: KeyValueMachine, command: ExtendedCommand): unknown {
    return this.apply([machine], encode(extendedCommandCodec, command));
  }

  put(machines: readonly KeyValueMachine[], key: string, lifetime?: Lifetime): void {
    this.apply(
      machines,
      encodeWrite({ operation: 'put', key, value, ifIndex: undefined, lifetime }),
    );
  }

  fire(...machines: KeyValueMachine[]): void {
    this.apply(machines, encode(serviceStepCodec, { kind: 'fire' }), serviceStepType);
  }

  /** Moves the clock, and appends steps as a leader does. */
  pass(ms: number, ...machines: KeyValueMachine[]): void {
    this.nowMs += ms;
    for (;;) {
      const { dueMs, correctedBeforeMs = 0 } = machines[0]?.agenda() ?? {};
      if (dueMs === undefined || (dueMs > this.nowMs && this.nowMs >= correctedBeforeMs)) return;
      this.fire(...machines);
    }
  }
}

function ttl(ttlMs: number): Lifetime {
  return { kind: 'ttl', ttlMs };
}

function keysOf(machine: KeyValueMachine): string[] {
  return machine.list({ prefix: '', after: undefined, limit: Infinity }).map(({ key }) => key);
}

async function restored(bytes: Uint8Array): Promise<KeyValueMachine> {
  const machine = new KeyValueMachine();
  await machine.restore(snapshotDataOf(bytes, 100));
  return machine;
}

async function hasLease(machine: KeyValueMachine): Promise<boolean> {
  const answer = await machine.query(encode(requestCodec, { kind: 'leases', leases: [lease] }));
  return decode(leasesCodec, answer)[0] !== undefined;
}

test('keys end exactly at their times, while tables move and snapshots are taken (slow)', async () => {
  const random = seededRandom(1);
  const log = new Log();
  const ends = new Map<string, number>();
  // The first of each pair moves its keys in the background, and the second takes snapshots.
  let parts: [KeyValueMachine, KeyValueMachine][] = [
    [new KeyValueMachine(), new KeyValueMachine()],
  ];
  const work = (count: number): void => {
    for (let step = 0; step < count; step++) {
      const key = `key-${random.below(1_500)}`;
      const machines = parts[parts.length > 1 && upper.has(key) ? 1 : 0] ?? [];
      const ttlMs = [undefined, 1 + random.below(50), 1 + random.below(5_000)][random.below(3)];
      log.put(machines, key, ttlMs === undefined ? undefined : ttl(ttlMs));
      ends.set(key, log.nowMs + (ttlMs ?? Infinity));
      log.nowMs += random.below(3);
      for (const pair of parts) log.pass(0, ...pair);
    }
    const living = [...ends].flatMap(([key, endMs]) => (endMs > log.nowMs ? key : [])).sort();
    assert.deepEqual(parts.flatMap(([moving]) => keysOf(moving)).sort(), living);
  };
  const compare = async (): Promise<void> => {
    const digests = parts.map((pair) => Promise.all(pair.map(async (each) => each.stateDigest())));
    const snapshots = parts.map((pair) =>
      Promise.all(pair.map((each) => bytesOfSnapshot(each.snapshot()))),
    );
    work(20);
    for (const [one, other] of await Promise.all([...digests, ...snapshots]))
      assert.deepEqual(one, other);
  };
  work(1_500);
  const [moving, copying] = parts[0] ?? assert.fail();
  const child = await restored(await bytesOfSnapshot(await copying.snapshotRange(upper)));
  await copying.restoreRange(upper, undefined);
  const rest = await restored(await bytesOfSnapshot(copying.snapshot()));
  const movingChild = new KeyValueMachine();
  await movingChild.copyRange(upper, moving);
  await moving.restoreRange(upper, undefined);
  parts = [
    [moving, rest],
    [movingChild, child],
  ];
  work(20);
  await compare();
  work(200);
  const data = snapshotDataOf(await bytesOfSnapshot(child.snapshot()));
  await rest.restoreRange(upper, data, log.index);
  parts = [[moving, await restored(await bytesOfSnapshot(rest.snapshot()))]];
  await moving.copyRange(upper, movingChild, log.index);
  work(20);
  await compare();
  log.nowMs += 5_000;
  work(1);
});

test('one step ends a bounded number of keys, and they leave nothing behind', async () => {
  const [log, machine] = [new Log(), new KeyValueMachine()];
  for (let count = 0; count <= firedMax; count++) log.put([machine], `${count}`, ttl(10));
  assert.deepEqual(machine.get('0')?.expiry, { expiresAt: startMs + 10 });
  log.nowMs += 9;
  log.fire(machine);
  assert.equal(machine.keyCount, firedMax + 1);
  log.nowMs += 1;
  log.fire(machine);
  assert.deepEqual([machine.keyCount, machine.agenda().dueMs], [1, 0]);
  log.fire(machine);
  assert.deepEqual([machine.stateBytes, machine.agenda().dueMs], [0, undefined]);
  assert.deepEqual(await machine.stateDigest(), await new KeyValueMachine().stateDigest());
});

test('replicas that differ only in a lifetime or a lease have different digests', async () => {
  const digests = new Set<string>();
  const lifetimes = [undefined, ttl(1), ttl(2), { kind: 'lease', lease } as const, ttl(1)];
  for (const [at, lifetime] of lifetimes.entries()) {
    const [log, machine] = [new Log(), new KeyValueMachine()];
    log.put([machine], 'a', lifetime);
    if (at === 4) log.write(machine, { kind: 'grant', lease, ttlMs: 1_000 });
    digests.add(String([...((await machine.stateDigest()) ?? [])]));
  }
  assert.equal(digests.size, 5);
});

test('a renewal gives a lease its whole time again, unless it comes too late', async () => {
  const [log, machine] = [new Log(), new KeyValueMachine()];
  const renew = () => (log.write(machine, { kind: 'renew', lease }) as LeaseResult).state;
  for (const isFired of [true, false]) {
    log.write(machine, { kind: 'grant', lease, ttlMs: 1_000 });
    log.pass(999, machine);
    assert.deepEqual(renew(), { ttlMs: 1_000, expiresAt: log.nowMs + 1_000 });
    log.pass(999, machine);
    assert.ok(await hasLease(machine));
    log.nowMs += 1;
    if (isFired) log.pass(0, machine);
    else assert.equal(renew(), undefined);
    assert.equal(await hasLease(machine), false);
    assert.deepEqual([renew(), machine.stateBytes], [undefined, 0]);
  }
});

test('a release deletes a bounded number of the keys that still have its lease (slow)', () => {
  const [log, machine] = [new Log(), new KeyValueMachine()];
  const other = `${lease.slice(0, -1)}e`;
  for (let count = 0; count < entryChangesMax + 3; count++)
    log.put([machine], `\uffff${count}`, { kind: 'lease', lease });
  log.put([machine], '\uffff0');
  log.put([machine], '\uffff1', { kind: 'lease', lease: other });
  assert.deepEqual(machine.attachedLeases(undefined, 9), [other, lease]);
  assert.deepEqual(machine.attachedLeases(other, 9), [lease]);
  log.write(machine, { kind: 'release', lease });
  assert.equal(machine.keyCount, 3);
  log.write(machine, { kind: 'release', lease });
  assert.deepEqual(keysOf(machine), ['\uffff0', '\uffff1']);
  assert.deepEqual(machine.attachedLeases(undefined, 9), [other]);
});

test('while memory is full, leases are renewed and ended, but nothing new gets a lifetime', () => {
  const isTaken = (command: ExtendedCommand): boolean =>
    new KeyValueMachine().freesMemory(commandEntryType, encode(extendedCommandCodec, command));
  for (const kind of ['renew', 'revoke', 'release'] as const) assert.ok(isTaken({ kind, lease }));
  assert.ok(!isTaken({ kind: 'grant', lease, ttlMs: 1_000 }));
  assert.ok(!isTaken({ kind: 'put', key: 'a', value, ifIndex: undefined, lifetime: ttl(1) }));
});

for (const isTargetAhead of [true, false]) {
  test(`a clock that was a year ahead keeps no key, and ends none in a later merge with its ${isTargetAhead ? 'target' : 'source'}`, async () => {
    const [log, target, source] = [new Log(), new KeyValueMachine(), new KeyValueMachine()];
    const [low = '', high = ''] = [false, true].map((isUpper) =>
      'abcdef'.split('').find((key) => upper.has(key) === isUpper),
    );
    const [ahead, right] = isTargetAhead ? [target, source] : [source, target];
    const [aheadKey, rightKey] = isTargetAhead ? [low, high] : [high, low];
    log.nowMs += yearMs;
    log.put([ahead], aheadKey, ttl(60_000));
    log.pass(-yearMs, ahead);
    log.put([right], rightKey, ttl(30_000));
    await target.copyRange(upper, source, log.index);
    log.pass(29_999, target);
    assert.deepEqual(keysOf(target).length, 2);
    log.pass(2_100, target);
    assert.deepEqual(keysOf(target), [aheadKey]);
    log.pass(32_000, target);
    assert.deepEqual(keysOf(target), []);
    log.put([target], low, ttl(1_000));
    assert.deepEqual(target.get(low)?.expiry, { expiresAt: log.nowMs + 1_000 });
  });
}

test('a merge ends no key early while the time of the other partition stands still', async () => {
  const [log, target, source] = [new Log(), new KeyValueMachine(), new KeyValueMachine()];
  const key = 'abcdef'.split('').find((each) => upper.has(each)) ?? '';
  log.nowMs += standstillMsMax;
  log.write(target, { kind: 'grant', lease, ttlMs: 86_400_000 });
  log.pass(-standstillMsMax, target);
  log.put([source], key, ttl(30_000));
  await target.copyRange(upper, source, log.index);
  log.pass(29_999, target);
  assert.deepEqual(keysOf(target), [key]);
  log.pass(1, target);
  assert.deepEqual(keysOf(target), []);
});

test('a clock that is set back and returns ends no key early', () => {
  const [log, machine] = [new Log(), new KeyValueMachine()];
  log.put([machine], 'before', ttl(10_000));
  log.pass(-10 * standstillMsMax, machine);
  log.put([machine], 'during', ttl(10_000));
  log.pass(10 * standstillMsMax + 9_999, machine);
  assert.deepEqual(keysOf(machine), ['before', 'during']);
});

test('commands and snapshots with lifetimes have the documented bytes', async () => {
  const [log, machine] = [new Log(), new KeyValueMachine()];
  const commands: ExtendedCommand[] = [
    { kind: 'put', key: 'a', ifIndex: 0, lifetime: ttl(300), value },
    { kind: 'put', key: 'b', ifIndex: undefined, lifetime: { kind: 'lease', lease }, value },
    { kind: 'grant', lease, ttlMs: 1_000 },
  ];
  for (const command of commands) log.write(machine, command);
  const ends = (['renew', 'revoke', 'release'] as const).map((kind) => ({ kind, lease }));
  const encoded = [...commands, ...ends].map((each) => encode(extendedCommandCodec, each));
  const texts = [...encoded, await bytesOfSnapshot(machine.snapshot())].map((bytes) =>
    Buffer.from(bytes).toString('hex').replaceAll(Buffer.from(lease).toString('hex'), ' LEASE '),
  );
  assert.deepEqual(texts, [
    '02020161010000ac020107',
    '02020162000120 LEASE 0107',
    '020320 LEASE e807',
    '020420 LEASE ',
    '020520 LEASE ',
    '020620 LEASE ',
    [
      '03000000020080d0eab6b7330006',
      '016101010107016202010107',
      '2261 LEASE 62010000',
      '026b61acd2eab6b733ac0200026b62010020 LEASE ',
      '216c LEASE e8d7eab6b733e80700',
      '0c74306d6a756f687338636b610100002b74306d6a756f687372736c LEASE 010000',
      '93b41b7e',
    ].join(''),
  ]);
});
