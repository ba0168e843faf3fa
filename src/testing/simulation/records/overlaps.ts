// Checks which calls of a machine on disk overlap, as docs/low-level/machines-on-disk.md promises.
// Only `query` may run beside another call, and its answer must be discarded if that call has
// replaced the state.

import { sleep } from '../../../base/sleep.ts';
import type { Clock } from '../../../ports/clock.ts';
import type { StateMachine } from '../../../ports/state-machine.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { ViolationError } from './violation.ts';

const exclusiveMethods = [
  'apply',
  'appliedIndex',
  'snapshot',
  'snapshotRange',
  'stateDigest',
  'restore',
  'restoreRange',
] as const;

/** A stalled machine still answers, because a node sets a query no deadline. */
const queryMsMax = 50;

/** Replaces the methods of `machine`. A query that has seen half a state answers with no bytes. */
export function watchOverlaps(
  machine: StateMachine,
  options: {
    readonly clock: Clock;
    readonly delayMs: () => number;
    readonly order: { readonly partitionId: PartitionId };
    readonly tally: unknown;
  },
): void {
  let running: string | undefined;
  let replacedCount = 0;
  for (const name of exclusiveMethods) {
    const method = Reflect.get(machine, name) as ((...given: unknown[]) => unknown) | undefined;
    if (method === undefined) continue;
    Reflect.set(machine, name, async (...given: unknown[]) => {
      if (running !== undefined)
        throw new ViolationError(
          'Only queries overlap other calls of a state machine',
          `${name}() was called during ${running}()`,
          options.order.partitionId,
        );
      running = name;
      if (name.startsWith('restore')) replacedCount += 1;
      try {
        return await method(...given);
      } finally {
        running = undefined;
      }
    });
  }
  // The simulated clients send their queries only to a tally.
  const query = machine.query?.bind(machine);
  if (query === undefined || options.tally === undefined) return;
  machine.query = async (request) => {
    const wholeCount = running?.startsWith('restore') ? undefined : replacedCount;
    await sleep(options.clock, Math.min(queryMsMax, 4 * options.delayMs()));
    return wholeCount === replacedCount ? query(request) : new Uint8Array();
  };
}
