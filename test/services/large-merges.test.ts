// A large state in memory is merged over many turns of the event loop. Local reads see the old
// state meanwhile, and the result is that of release 0.10.0, whose replicas merge it at once.
// Slow: more keys and timers are needed than one step takes.

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { encode } from '../../src/base/codec.ts';
import { hashEnd, keyRange } from '../../src/cluster/hash-ranges.ts';
import { command, defineMachine } from '../../src/index.ts';
import { serviceStepCodec, serviceStepType } from '../../src/ports/service-steps.ts';
import type { CommandContext } from '../../src/services/commands/operations.ts';
import { stepWork } from '../../src/services/data/steps.ts';
import { bytesOfSnapshot, snapshotDataOf } from '../../src/testing/snapshot-bytes.ts';
import { timestampAt } from '../../src/time/timestamp.ts';

type State = Map<string, { count: number }>;

const nowMs = Date.UTC(2030, 0, 1);
const upper = keyRange({ fromHash: hashEnd / 2, endHash: hashEnd }, 'key');
const keys = Array.from({ length: 2.5 * stepWork }, (_, at) => `key-${at}`);

/** The state of the last command. A local read of that partition gets the same object. */
let liveState: State = new Map();
const initial = (): State => new Map();
const byKey = { key: (key: string) => key };
const commands = {
  put: command(byKey, (state: State, key: string, context: CommandContext) => {
    liveState = state.set(key, { count: 1 });
    // Many timers are due at the same time.
    context.setTimer('t', { afterMs: 1_000 + ((state.size * 7_919) % 1_000) }, 'put', key);
  }),
};
const first = defineMachine({ initial, keyed: true, commands });
const service = defineMachine({
  version: 2,
  previous: first,
  initial,
  keyed: true,
  commands,
  migrate(state: State) {
    for (const value of state.values()) value.count += 1;
  },
});

/** A replica in this version, with the keys of one half. */
async function filled(version: number, isUpper: boolean) {
  const machine = service();
  const begin = {
    type: serviceStepType,
    data: encode(serviceStepCodec, { kind: 'begin', version }),
  };
  const own = keys.filter((key) => upper.has(key) === isUpper);
  const place = { partitionId: 1, term: 1, restored: false, timestamp: timestampAt(nowMs) };
  const inputs = [
    begin,
    ...own.map((input) => (version === 1 ? first : service).encode({ name: 'put', input })),
  ];
  await machine.apply(inputs.map((input, at) => ({ ...input, ...place, index: at + 1 })));
  return machine;
}

for (const [name, targetVersion, hashOfRelease] of [
  ['a merge', 2, 'd75e9a8d206992b5'],
  ['a merge that migrates its target', 1, '565d4178aa771896'],
] as const)
  test(`${name} takes many turns, shows no half-done state, and gives the bytes of 0.10.0`, async () => {
    const source = await filled(2, true);
    const target = await filled(targetVersion, false);
    const { size } = liveState;
    const data = snapshotDataOf(await bytesOfSnapshot((await source.snapshot?.()) ?? []));
    let [turnCount, isDone] = [0, false];
    const merging = Promise.resolve(target.restoreRange?.(upper, data, 1, 1, timestampAt(nowMs)));
    void merging.finally(() => (isDone = true));
    for (; !isDone; await setImmediate()) {
      turnCount += 1;
      assert.deepEqual([liveState.size, liveState.values().next().value], [size, { count: 1 }]);
    }
    const bytes = await bytesOfSnapshot((await target.snapshot?.()) ?? []);
    assert.equal(createHash('sha256').update(bytes).digest('hex').slice(0, 16), hashOfRelease);
    // Sorting the timers alone takes two turns for each of its 15 passes.
    assert.ok(turnCount > 30, `${turnCount} turns`);
  });
