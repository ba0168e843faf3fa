// The writes of the model of named logs: single ones and batches, with and without retries. What
// their callers were told is compared with the committed entries.

import { utf8Text } from '../../../../src/base/bytes.ts';
import type { PartitionId } from '../../../../src/ports/wal.ts';
import { oneOf } from '../../../../src/testing/simulation/plan/options.ts';
import type { ModelProcess } from '../support/model.ts';
import { answerOf } from '../support/model-run.ts';
import { type Run, recordOf } from './logs.ts';

export interface Write {
  readonly partitionId: PartitionId;
  readonly process: ModelProcess;
  /** Its error has said that it had no effect. */
  isDenied: boolean;
  isAcknowledged: boolean;
}

/** The type of an entry is the position of its write in `writes`, and its own in that write. */
export function writeNumberOf({ type }: { readonly type: string }): number {
  return Number.parseInt(type, 10);
}

export async function write(
  run: Run,
  writes: Write[],
  process: ModelProcess,
  partitionId: PartitionId,
): Promise<void> {
  const { node, random } = process;
  const sent: Write = { partitionId, process, isDenied: false, isAcknowledged: false };
  const number = writes.push(sent) - 1;
  const entries = Array.from({ length: oneOf(random, [1, 1, 1, 2, 5]) }, (_, place) => ({
    type: `${number}.${place}`,
    data: 'x'.repeat(random.below(oneOf(random, [2, 40, 40, 300, 3_000]))),
  }));
  const way = oneOf(random, [{}, {}, { retry: true }, { idempotencyKey: `write ${number}` }]);
  const send = () =>
    answerOf(() => node.replicate(partitionId, entries, { ...way, timeoutMs: 1_000 }));
  let answer = await send();
  sent.isDenied = answer.kind === 'failed' && !answer.error.mayHaveCommitted;
  if ('idempotencyKey' in way && !sent.isDenied && random.below(2) === 0) answer = await send();
  if (answer.kind !== 'done') return;
  sent.isAcknowledged = true;
  run.count('written');
  const { index } = answer.value;
  const committed = recordOf(run, partitionId).entries;
  for (const [place, { type, data }] of entries.entries()) {
    const found = committed.findLast((each) => each.index === index - entries.length + 1 + place);
    run.check(
      found?.type === type && utf8Text(found.data) === data,
      'An acknowledged write to a named log is committed where its caller was told',
      () => `write ${number} ends at ${index}; instead of ${type}, the log has ${found?.type}`,
      partitionId,
    );
  }
}

export function checkEffects(run: Run, writes: readonly Write[]): void {
  for (const partitionId of new Set(writes.map((each) => each.partitionId))) {
    const types = new Set<string>();
    for (const entry of recordOf(run, partitionId).entries) {
      run.check(
        !types.has(entry.type) && writes[writeNumberOf(entry)]?.isDenied === false,
        'A write to a named log takes effect at most once, and never if its error denies that',
        () => `entry ${entry.index} is ${entry.type}`,
        partitionId,
      );
      types.add(entry.type);
    }
  }
}
