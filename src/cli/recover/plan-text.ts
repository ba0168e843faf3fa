// Formats the plan of `kommander recover` (after the loss of a quorum) for the operator: what is
// kept, what may be lost, what may appear, and what is gone.

import { formatTimestamp, type PartitionId } from '../../index.ts';
import { memberIds, type Plan } from '../../offline/index.ts';
import { hashEnd } from '../../server/keys/store/command.ts';
import { alignedLines, linesText } from '../terminal/table.ts';

type PartitionPlan = Plan['partitions'][number];

/** Partitions in the table, and in one list. The file has all. */
const shownMax = 32;
const worstFirst = ['lost', 'uncertain', 'complete'];

export function planText(plan: Plan): string {
  const head = alignedLines([
    ['plan', plan.id],
    ['old cluster', plan.oldClusterId],
    ...plan.survivors.map(({ nodeId, path }) => ['survivor', `${nodeId} in ${path}`]),
    ['missing', plan.missing.join(', ') || 'none'],
    ['new members', memberIds(plan).join(', ')],
  ]);
  const warnings = plan.warnings.map(
    ({ partitionIds, text }) => `Warning, ${partitionsText(partitionIds)}: ${text}.`,
  );
  return [head, tableOf(plan), [...verdictsOf(plan), ...warnings]].map(linesText).join('\n');
}

export function partitionsText(ids: readonly PartitionId[]): string {
  const rest = ids.length > shownMax ? ` and ${ids.length - shownMax} more` : '';
  return `partition${ids.length === 1 ? '' : 's'} ${ids.slice(0, shownMax).join(', ')}${rest}`;
}

function tableOf({ partitions }: Plan): string[] {
  const rows = partitions
    .toSorted((a, b) => worstFirst.indexOf(a.outcome) - worstFirst.indexOf(b.outcome))
    .slice(0, shownMax)
    .map(
      ({
        partitionId,
        machine,
        range,
        outcome,
        nodeId,
        commitIndex,
        unconfirmedCount,
        writtenAt,
      }) => [
        machine === undefined ? String(partitionId) : `${partitionId} (${machine})`,
        range === undefined ? '-' : `${range.fromHash} … ${range.endHash - 1}`,
        outcome,
        nodeId ?? '-',
        String(commitIndex),
        String(unconfirmedCount),
        writtenAt === undefined ? '-' : formatTimestamp(writtenAt).replace(/\.\d+$/, ''),
      ],
    );
  const lines = alignedLines([
    ['partition', 'hashes', 'outcome', 'from', 'committed', 'unconfirmed', 'last write'],
    ...rows,
  ]);
  const restCount = partitions.length - rows.length;
  return restCount === 0 ? lines : [...lines, `… and ${restCount} more in the file of the plan`];
}

function* verdictsOf({ partitions }: Plan): Generator<string> {
  const named = (list: readonly PartitionPlan[]): string =>
    partitionsText(list.map(({ partitionId }) => partitionId));
  const { complete, uncertain, lost } = Object.groupBy(partitions, ({ outcome }) => outcome);
  const unconfirmed = partitions.filter(({ unconfirmedCount }) => unconfirmedCount > 0);
  if (complete) yield `Kept: every acknowledged write of ${named(complete)}.`;
  if (uncertain) {
    yield `Kept: ${named(uncertain)} up to the entry under "committed".`;
    yield 'May be lost: later writes to these, even acknowledged ones, that only missing or damaged copies had.';
  }
  if (lost) yield `LOST: all data of ${named(lost)} (${sharesOf(lost)}). No survivor has a copy.`;
  if (unconfirmed.length > 0)
    yield `May appear: the unconfirmed entries of ${named(unconfirmed)} take effect, even if their callers got an error.`;
  if (uncertain || lost) yield 'May repeat: the sequence numbers that lost writes were given.';
  else
    yield 'Every partition still has a quorum: start the survivors again instead, and replace the other nodes.';
}

function sharesOf(partitions: readonly PartitionPlan[]): string {
  return Array.from(
    Map.groupBy(partitions, ({ machine }) => machine),
    ([machine, machinePartitions]) =>
      `${shareOf(machinePartitions)} of the keys${machine ? ` of ${machine}` : ''}`,
  ).join(', ');
}

function shareOf(partitions: readonly PartitionPlan[]): string {
  const width = partitions.reduce(
    (sum, { range }) => sum + (range ? range.endHash - range.fromHash : 0),
    0,
  );
  return `${Number(((100 * width) / hashEnd).toPrecision(3))} %`;
}
