// The timers of two partitions that are merged while their times differ.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encode } from '../../src/base/codec.ts';
import { hashEnd, keyRange } from '../../src/cluster/hash-ranges.ts';
import { command, defineMachine, type ProposalInput } from '../../src/index.ts';
import { serviceStepCodec, serviceStepType } from '../../src/ports/service-steps.ts';
import type { CommandContext } from '../../src/services/commands/operations.ts';
import { sqlite } from '../../src/sqlite/index.ts';
import { bytesOfSnapshot, snapshotDataOf } from '../../src/testing/snapshot-bytes.ts';
import { timestampAt } from '../../src/time/timestamp.ts';
import { sqliteReplica } from '../support/sqlite-replica.ts';

const nowMs = Date.UTC(2030, 0, 1);
const yearMs = 365 * 86_400_000;
const upper = keyRange({ fromHash: hashEnd / 2, endHash: hashEnd }, 'key');
const fire = { type: serviceStepType, data: encode(serviceStepCodec, { kind: 'fire' }) };

const rung: string[] = [];
const byKey = { key: (key: string) => key };
const commands = {
  set: command(byKey, (_: unknown, key: string, context: CommandContext) =>
    context.setTimer('t', { afterMs: 10_000 }, 'ring', key),
  ),
  ring: command(byKey, (_: unknown, key: string) => void rung.push(key)),
};
const services = {
  memory: defineMachine({ initial: () => ({ none: new Map() }), keyed: true, commands }),
  SQLite: defineMachine({
    initial: sqlite({ schema: 'CREATE TABLE t (k)', keys: { t: 'k' } }),
    commands,
  }),
};

/** The times of one side's entries, from the present. */
const pasts = {
  'was a year ahead': [yearMs, 0],
  'was a year ahead, and has had no entry since': [yearMs],
  'stands still': [50_000, 0],
  'is only old': [-yearMs],
};

for (const [store, service] of Object.entries(services))
  test(`in ${store}, a merge fires no timer early, whatever the time of the other side (slow)`, async () => {
    for (const [past, times] of Object.entries(pasts))
      for (const isTargetOdd of [true, false]) {
        await using target = sqliteReplica(service);
        await using source = sqliteReplica(service);
        let index = 0;
        const apply = async ({ machine }: typeof target, input: ProposalInput, atMs: number) => {
          const place = { partitionId: 1, index: ++index, term: 1, restored: false };
          await machine.apply([{ ...input, ...place, timestamp: timestampAt(nowMs + atMs) }]);
        };
        const [odd, right] = isTargetOdd ? [target, source] : [source, target];
        const key = 'abcdef'.split('').find((each) => upper.has(each) === isTargetOdd) ?? '';
        for (const atMs of times)
          await apply(odd, service.encode({ name: 'ring', input: '' }), atMs);
        await apply(right, service.encode({ name: 'set', input: key }), -1_000);
        const data = snapshotDataOf(await bytesOfSnapshot(await source.machine.snapshot()));
        await target.machine.restoreRange(upper, data, ++index, index, timestampAt(nowMs));
        rung.length = 0;
        await apply(target, fire, 8_999);
        assert.deepEqual(rung, [], past);
        await apply(target, fire, past === 'stands still' ? 59_000 : 9_700);
        assert.deepEqual(rung, [key], past);
      }
  });
