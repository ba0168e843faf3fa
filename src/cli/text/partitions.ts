// Partitions, their changes and the balancer on a terminal. In a table, `-` is nothing and `?` is
// not known now.

import type {
  BalanceJson,
  ChangeJson,
  MoveJson,
  PartitionJson,
  PartitionsJson,
  PlacementJson,
} from '../../http/operators/json/partitions.ts';
import { hashEnd } from '../../server/keys/store/command.ts';
import type { Wire } from '../remote/wire.ts';
import { alignedLines, linesText } from '../terminal/table.ts';
import { notRunningLine, stepsTable } from './members.ts';
import { limitsText, logLines } from './named-logs.ts';

/**
 * In the order of the hashes, so that neighbours stand together. `remarks` are lines below the
 * table.
 */
export function partitionsTable(
  { version, keyRouting, partitions, changes, node, state }: Wire<PartitionsJson>,
  remarks: readonly string[] = [],
): string {
  const caveats = state === undefined ? [] : [notRunningLine(node, state)];
  if (state === 'refused') return linesText(caveats);
  const hasServices = partitions.some(({ machine, range }) => machine !== undefined && range);
  const columns = [
    'partition',
    'hashes',
    hasServices ? 'service' : 'keys',
    'bytes',
    'leader',
    'voters',
    'learners',
    'factor',
    'labels',
  ];
  const rows = partitions
    .toSorted((one, other) => (one.range?.fromHash ?? hashEnd) - (other.range?.fromHash ?? hashEnd))
    .toSorted((one, other) =>
      hasServices ? (one.machine ?? '').localeCompare(other.machine ?? '') : 0,
    )
    .map((each) => [
      `${each.partition}`,
      ...(each.name === undefined && (each.machine === undefined || hasServices)
        ? [
            hashesText(each),
            hasServices ? (each.machine ?? '-') : `${each.keys ?? '?'}`,
            `${each.bytes ?? '?'}`,
          ]
        : [`(${each.machine ?? 'log'})`, '-', '-']),
      each.leader ?? '?',
      listText(each.voters),
      listText(each.learners),
      each.replicationFactor === 0 ? 'all' : `${each.replicationFactor ?? '-'}`,
      listText(each.labels),
    ]);
  return linesText([
    ...alignedLines([columns, ...rows]),
    ...logLines(partitions, '?'),
    ...changes.map(rangeChangeLine),
    ...remarks,
    ...caveats,
    `version ${version}, routed by ${keyRouting}`,
  ]);
}

export function rangeChangeLine({
  kind,
  source,
  target,
  phase,
}: Wire<PartitionsJson>['changes'][number]): string {
  return kind === 'split'
    ? `partition ${target} is being split off ${source} (${phase})`
    : `partition ${source} is being merged into ${target} (${phase})`;
}

/** @param source the partition that a merge removes */
export function changeText(
  { kind, partition, partitions, voters, steps }: Wire<ChangeJson>,
  source?: number,
): string {
  if (kind === 'remove') return `partition ${partition} is removed, with its data\n`;
  const lines = partitions.map((each) => {
    // A log that exists is found again, and may have moved since.
    if (each.name !== undefined)
      return `the log ${each.name} is partition ${each.partition}, and keeps ${limitsText(each.keep ?? {})}`;
    const isNew = kind !== 'merge' && each.partition === partition;
    const owned = each.range ? `hashes ${hashesText(each)}` : 'no keys';
    return `${isNew ? 'new ' : ''}partition ${each.partition} owns ${owned}, on ${listText(voters)}`;
  });
  if (kind === 'merge') lines.unshift(`partition ${source} is merged into ${partition}`);
  return (steps.length === 0 ? '' : stepsTable(steps)) + linesText(lines);
}

export function placementText({
  partition,
  replicationFactor,
  candidates,
  balancer,
}: Wire<PlacementJson>): string {
  const count = Math.min(replicationFactor, candidates.length) || 'all';
  const lines = [`partition ${partition} belongs on ${count} of the nodes ${listText(candidates)}`];
  if (balancer === 'off' || balancer === 'paused')
    lines.push(`the balancer is ${balancer}: nothing moves until \`kommander balance resume\``);
  return linesText(lines);
}

const balancerStates: Readonly<Record<Wire<BalanceJson>['state'], string>> = {
  off: 'the balancer is off until `kommander balance resume`',
  paused: 'the balancer is paused',
  moving: 'the balancer has moves to make',
  balanced: 'the cluster is balanced',
};

export function balancerLine({ state, replicationFactor }: Wire<BalanceJson>): string {
  return `${balancerStates[state]}; replication factor: ${replicationFactor || 'all nodes'}`;
}

export function balanceText(json: Wire<BalanceJson>, explains: boolean): string {
  const columns = ['node', 'state', 'zone', 'labels', 'replicas', 'leaders', 'writes/s', 'bytes/s'];
  const rows = json.nodes.map((each) => [
    each.node,
    each.state,
    each.zone ?? '-',
    listText(each.labels),
    ...[each.replicas, each.leaders, each.writesPerSecond, each.bytesPerSecond].map(
      (value) => `${Math.round(value)}`,
    ),
  ]);
  return linesText([
    balancerLine(json),
    ...alignedLines([columns, ...rows]),
    ...json.problems.map((problem) => `problem: ${problem}`),
    ...(explains ? [...movesLines('last', json.recent), ...movesLines('next', json.next)] : []),
  ]);
}

function movesLines(which: string, moves: readonly Wire<MoveJson>[]): string[] {
  if (moves.length === 0) return ['', `${which} moves: none`];
  const rows = moves.map(({ partition, kind, from, to, reason }) => [
    `${partition}`,
    kind,
    from ?? '-',
    to ?? '-',
    reason,
  ]);
  return [
    '',
    `${which} moves:`,
    ...alignedLines([['partition', 'what', 'from', 'to', 'why'], ...rows]),
  ];
}

/** Both ends are inclusive. */
function hashesText({ range }: Wire<PartitionJson>): string {
  return range ? `${range.fromHash}-${range.endHash - 1}` : '-';
}

function listText(names: readonly string[] | null | undefined): string {
  return names ? names.join(',') || '-' : '?';
}
