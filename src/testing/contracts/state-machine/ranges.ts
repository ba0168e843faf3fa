// The rules of the state machine contract for splits and merges.

import assert from 'node:assert/strict';
import { hashEnd, keyRange } from '../../../cluster/hash-ranges.ts';
import { bytesOfSnapshot, snapshotDataOf } from '../../snapshot-bytes.ts';
import {
  applied,
  type Bench,
  type MachineUnderTest,
  otherFirstIndex,
  type Rule,
  restoreOf,
  snapshotOf,
} from './bench.ts';
import { digestOf } from './figures.ts';

/** Defines the rules for `snapshotRange`, `restoreRange` and `copyRange`. */
export function defineRanges(rule: Rule): void {
  const lower = keyRange({ fromHash: 0, endHash: hashEnd / 2 }, 'key');
  const upper = keyRange({ fromHash: hashEnd / 2, endHash: hashEnd }, 'key');

  rule(
    'a split gives every key to one side, and a merge unites them, even if repeated',
    async (bench) => {
      const source = await applied(bench, [bench.entries()]);
      const { machine } = source;
      assert.ok(
        machine.snapshotRange !== undefined && machine.restoreRange !== undefined,
        'it has both methods',
      );
      const fullState = await source.state();
      await digestOf(machine);
      const target = await bench.newMachine();
      await restoreOf(target.machine, await bytesOfSnapshot(await machine.snapshotRange(upper)));
      assert.deepStrictEqual(await source.state(), fullState, 'giving a range changes nothing');
      const transferred = await target.state();
      await checkDigest(bench, target, 'of the new partition of a split');
      await target.machine.restoreRange?.(lower, undefined);
      assert.deepStrictEqual(
        await target.state(),
        transferred,
        'only the keys of the range are given',
      );
      await machine.restoreRange(upper, undefined);
      assert.notDeepStrictEqual(await source.state(), fullState, 'the range is forgotten');
      await checkDigest(bench, source, 'of the source of a split');
      for (const pieceBytes of [undefined, 7]) {
        await machine.restoreRange(
          upper,
          snapshotDataOf(await snapshotOf(target.machine), pieceBytes),
          otherFirstIndex,
        );
        assert.deepStrictEqual(await source.state(), fullState, 'a merge undoes the split');
        await checkDigest(bench, source, 'after a merge');
      }
    },
  );

  rule('copyRange, if there is one, ends as the way through a snapshot does', async (bench) => {
    const source = await applied(bench, [bench.entries()]);
    const [fullState, copied, restored] = [
      await source.state(),
      await bench.newMachine(),
      await bench.newMachine(),
    ];
    if (copied.machine.copyRange === undefined) return;
    await copied.machine.copyRange(upper, source.machine);
    assert.deepStrictEqual(await source.state(), fullState, 'the source does not change');
    const transferred = (await source.machine.snapshotRange?.(upper)) ?? [];
    await restoreOf(restored.machine, await bytesOfSnapshot(transferred));
    await source.machine.restoreRange?.(upper, undefined);
    await expectSame(copied, restored, 'a split');
    await copied.machine.copyRange(lower, source.machine, otherFirstIndex);
    const rest = snapshotDataOf(await snapshotOf(source.machine));
    await restored.machine.restoreRange?.(lower, rest, otherFirstIndex);
    await expectSame(copied, restored, 'a merge');
  });
}

/**
 * The digest must equal that of a replica that missed the split or merge, and caught up from a
 * snapshot.
 */
async function checkDigest(
  bench: Bench,
  { machine }: MachineUnderTest,
  which: string,
): Promise<void> {
  if (machine.stateDigest === undefined) return;
  const restored = (await bench.newMachine()).machine;
  await restoreOf(restored, await snapshotOf(machine));
  assert.equal(
    await digestOf(machine),
    await digestOf(restored),
    `the digest ${which} is not that of its snapshot`,
  );
}

async function expectSame(
  one: MachineUnderTest,
  other: MachineUnderTest,
  change: string,
): Promise<void> {
  assert.deepStrictEqual(await one.state(), await other.state(), `in ${change}`);
  const digests = [await digestOf(one.machine), await digestOf(other.machine)];
  assert.equal(digests[0], digests[1], `the digests of ${change} differ`);
}
