// Replays the entries and reads of a finished run on fresh state machines, to find a dependence on
// the clock or on randomness, or a read that changes the state. The run itself reveals such a
// mistake only by luck, as replicas that differ, and cannot name its cause.

import { waitAtMost } from '../../../base/wait-unless.ts';
import type { CommittedEntry } from '../../../ports/state-machine.ts';
import { foregroundTimers } from '../../../time/system-clock.ts';
import { findChangingRead } from '../../determinism/changing-reads.ts';
import { dependenceText, findDependence } from '../../determinism/dependence.ts';
import { type Specimen, specimenOf } from '../../determinism/differences.ts';
import { withDisguises } from '../../determinism/disguises.ts';
import type { SeenRead } from '../clients/clients.ts';
import { type AppliedOrder, entriesOf, resultRule } from '../records/applied-order.ts';
import { ViolationError } from '../records/violation.ts';
import type { World } from '../world.ts';

/** Each tried read costs a snapshot, so at most this many are tried, evenly spread. */
const readsMax = 1_000;
/** Real time after which a state machine that waits for real input is given up. */
const realTimeoutMs = 1_000;

/** @returns the run's violation with its cause added, or a violation that the run has missed */
export async function explainViolation(
  world: World,
  reads: readonly SeenRead[],
): Promise<ViolationError | undefined> {
  const { violation } = world;
  const mistake = await withDisguises(async () => {
    const finding = findMistake(world, reads);
    return (await waitAtMost(foregroundTimers, realTimeoutMs, finding)) ? await finding : undefined;
  });
  if (mistake === undefined || violation === undefined) return violation ?? mistake;
  const what = `${violation.message.slice(violation.rule.length + 2)}\n  ${mistake.message.slice(mistake.rule.length + 2)}`;
  return new ViolationError(violation.rule, what, violation.partitionId, violation.cause);
}

async function findMistake(
  world: World,
  reads: readonly SeenRead[],
): Promise<ViolationError | undefined> {
  for (const { partitionId, order } of world.safety.partitions.values()) {
    if (partitionId === 0) continue;
    const specimen = specimenOf(() => world.makeMachine(partitionId));
    const partitionReads = reads.filter((read) => read.partitionId === partitionId);
    // After a split or merge, a fresh machine may reject entries that rely on the moved state. The
    // run has already reported all other errors.
    const mistake = await mistakeIn(specimen, order, partitionReads).catch(() => undefined);
    if (mistake !== undefined) return mistake;
  }
  return undefined;
}

async function mistakeIn(
  specimen: Specimen,
  order: AppliedOrder,
  reads: readonly SeenRead[],
): Promise<ViolationError | undefined> {
  const { partitionId } = order;
  const nameOf = ({ index }: CommittedEntry): string => `entry ${index}`;
  const dependence = await findDependence(specimen, { entries: () => entriesOf(order), nameOf });
  if (dependence.difference !== undefined && dependence.sources.length > 0)
    return new ViolationError(resultRule, dependenceText(dependence), partitionId);
  const stride = Math.ceil(reads.length / readsMax);
  const sampledReads = reads.filter((_, at) => at % stride === 0);
  const readsAt = Map.groupBy(sampledReads, ({ index }) => index);
  const machine = specimen.machine();
  for (const entry of [undefined, ...entriesOf(order)]) {
    if (entry !== undefined) await machine.apply([entry]);
    const mistake = await findChangingRead(specimen, machine, readsAt.get(entry?.index ?? 0) ?? []);
    if (mistake !== undefined)
      return new ViolationError('A read does not change the state', mistake, partitionId);
  }
  return undefined;
}
