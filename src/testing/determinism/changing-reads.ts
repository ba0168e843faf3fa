// Finds reads that change the state. A read runs on one replica, which then differs from the
// others.

import type { StateMachine } from '../../ports/state-machine.ts';
import { differenceOf, type Specimen } from './differences.ts';

const remedy =
  'A read runs on one replica only. Copy before you change, for example with toSorted() instead of sort().';

/** A read, with its name for messages. An error that it throws counts as a refusal. */
export interface Read {
  readonly name: string;
  run(machine: StateMachine): unknown;
}

/** @returns the mistake of the first read that changes the state of `machine` */
export async function findChangingRead(
  specimen: Specimen,
  machine: StateMachine,
  reads: readonly Read[],
): Promise<string | undefined> {
  if (reads.length === 0) return undefined;
  const before: unknown = await specimen.state(machine);
  for (const read of reads) {
    await runIgnoringErrors(read, machine);
    const place = await differenceOf(specimen, [before, await specimen.state(machine)]);
    if (place !== undefined) return `${read.name} changes the state ${place}\n  ${remedy}`;
  }
  return undefined;
}

async function runIgnoringErrors(read: Read, machine: StateMachine): Promise<void> {
  try {
    await read.run(machine);
  } catch {
    // A read may refuse; only the state counts here.
  }
}
