// The rules of the state machine contract for what a machine may report about its state:
// `stateDigest`, `memoryUse` and `freesMemory`. A machine without the method passes.

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import { areFreeing } from '../../../node/replica/memory/admission.ts';
import type { StateMachine } from '../../../ports/state-machine.ts';
import { bytesOfSnapshot } from '../../snapshot-bytes.ts';
import { applied, type Rule, restoreOf, snapshotOf } from './bench.ts';

/** `stateBytes` may be off by this factor, plus `slackBytes`. */
const sizeFactorMax = 4;
const slackBytes = 1_024;
/** Writes that free memory may still add this much, for example to a counter. */
const counterBytesMax = 32;

export function defineStateReports(rule: Rule): void {
  rule('equal states have equal digests, however they came about', async (bench) => {
    const stepwise = await bench.newMachine();
    if (stepwise.machine.stateDigest === undefined) return;
    for (const entry of bench.entries({ restored: true })) {
      await stepwise.apply([entry]);
      await digestOf(stepwise.machine);
    }
    const { machine } = await applied(bench, [bench.entries()]);
    const digest = await digestOf(machine);
    assert.equal(await digestOf(stepwise.machine), digest, 'other batches give another digest');
    if (machine.snapshot === undefined) return;
    for (const cut of [bench.entries().length >> 1, bench.entries().length]) {
      const stopped = await applied(bench, [bench.entries().slice(0, cut)]);
      const restored = await applied(bench, [bench.otherEntries()]);
      await digestOf(restored.machine);
      await restoreOf(restored.machine, await snapshotOf(stopped.machine));
      await restored.apply(bench.entries().slice(cut));
      assert.equal(await digestOf(restored.machine), digest, 'a restore gives another digest');
    }
  });

  rule('different states have different digests', async (bench) => {
    const tested = await bench.newMachine();
    if (tested.machine.stateDigest === undefined) return;
    const states = new Map([[await digestOf(tested.machine), await tested.state()]]);
    for (const entry of bench.entries()) {
      await tested.apply([entry]);
      const [digest, state] = [await digestOf(tested.machine), await tested.state()];
      assert.ok(
        digest === undefined || !states.has(digest) || isDeepStrictEqual(states.get(digest), state),
        `the state after entry ${entry.index} has the digest of another state; if only the index in their snapshots differs, give the subject state()`,
      );
      states.set(digest, state);
    }
  });

  rule('memoryUse gives numbers of bytes, and about the size of a snapshot', async (bench) => {
    const { machine } = await applied(bench, [bench.entries()]);
    if (machine.memoryUse === undefined) return;
    const snapshot = machine.snapshot && (await snapshotOf(machine));
    checkUse(machine, snapshot);
    if (snapshot === undefined) return;
    const restored = await applied(bench, [bench.otherEntries()]);
    await restoreOf(restored.machine, snapshot);
    checkUse(restored.machine, snapshot);
  });

  rule('writes for which freesMemory is true add no data', async (bench) => {
    const tested = await bench.newMachine();
    const { machine } = tested;
    if (machine.freesMemory === undefined) return;
    const first = await tested.state();
    const freeing = bench.entries().filter((entry) => areFreeing(machine, [entry]));
    assert.deepStrictEqual(await tested.state(), first, 'freesMemory changes the state');
    if (machine.snapshot === undefined) return;
    const { byteLength } = await snapshotOf(machine);
    for (const entry of freeing) {
      await tested.apply([entry]);
      const addedBytes = (await snapshotOf(machine)).byteLength - byteLength;
      assert.ok(addedBytes <= counterBytesMax, `they add ${addedBytes} bytes to the first state`);
    }
  });
}

/** The digest as a node compares it; undefined if the machine gives none. */
export async function digestOf(machine: StateMachine): Promise<string | undefined> {
  const pieces = await machine.stateDigest?.();
  if (pieces === undefined) return undefined;
  const bytes = await bytesOfSnapshot(pieces);
  return createHash('sha256').update(bytes).digest('hex');
}

function checkUse(machine: StateMachine, snapshot: Uint8Array | undefined): void {
  const { stateBytes, spareHeapBytes = 0 } =
    machine.memoryUse?.() ?? assert.fail('it gave nothing');
  for (const bytes of [stateBytes ?? 0, spareHeapBytes])
    assert.ok(Number.isFinite(bytes) && bytes >= 0, `${bytes} is no number of bytes`);
  if (stateBytes === undefined || snapshot === undefined) return;
  const sizes = [stateBytes, snapshot.byteLength];
  assert.ok(
    Math.max(...sizes) <= sizeFactorMax * Math.min(...sizes) + slackBytes,
    `stateBytes is ${stateBytes}, and a snapshot has ${snapshot.byteLength} bytes`,
  );
}
