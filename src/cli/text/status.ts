// The status of a node on a terminal.

import { durationText } from '../../base/wording.ts';
import type { StatusJson } from '../../http/operators/json/status.ts';
import type { Wire } from '../remote/wire.ts';
import { memoryLines } from '../terminal/memory-text.ts';
import { alignedLines, linesText } from '../terminal/table.ts';
import { backupLines } from './backup.ts';
import { logLines } from './named-logs.ts';

export function statusTable(status: Wire<StatusJson>): string {
  const hasSizes = status.partitions.some(({ stateBytes }) => typeof stateBytes === 'number');
  const hasVersions = status.partitions.some((each) => typeof each.machineVersion === 'number');
  const hasNames = status.partitions.some(({ machine }) => machine !== undefined);
  const hasKeys = status.partitions.some((each) => typeof each.oldestKeyAgeMs === 'number');
  const columns = [
    'partition',
    'role',
    'term',
    'leader',
    'commitIndex',
    'lastApplied',
    'lastIndex',
    ...(hasSizes ? (['stateBytes'] as const) : []),
    ...(hasNames ? (['machine'] as const) : []),
    ...(hasVersions ? (['machineVersion'] as const) : []),
    ...(hasKeys ? (['oldestKeyAge'] as const) : []),
  ] as const;
  const rows = status.partitions
    .map(
      (each): Partial<typeof each> =>
        each.hasReplica === false
          ? {
              partition: each.partition,
              role: 'none',
              ...(each.machine && { machine: each.machine }),
            }
          : each,
    )
    .map(({ oldestKeyAgeMs: ageMs, ...rest }) => ({
      ...rest,
      oldestKeyAge: typeof ageMs === 'number' ? durationText(ageMs) : undefined,
    }))
    .map((each) => columns.map((name) => String(each[name] ?? '-')));
  const roster = status.roster.map(
    ({ node, endpoint, reachable, phase = 'member' }) =>
      `${node}=${endpoint ?? '?'}${phase === 'member' ? '' : ` (${phase})`}${reachable ? '' : ' (unreachable)'}`,
  );
  const logs = status.partitions.map((each) => ({
    ...each,
    ...(each.hasReplica !== false && each.log),
  }));
  const stopped = status.partitions.filter(({ stopped: why }) => typeof why === 'string');
  return linesText([
    `node ${status.node} is ${status.state}, cluster ${status.clusterId}`,
    ...(typeof status.failure === 'string' ? [status.failure] : []),
    `members: ${roster.join(', ')}`,
    ...(status.state === 'forming'
      ? ['the cluster forms when all first members are connected']
      : []),
    ...(status.diskFull ? ['the disk of its log store is full: it stores nothing new'] : []),
    ...memoryLines(status.node, status.memory),
    ...(status.readOnly ? ['a read-only copy of a backup: it takes no writes'] : []),
    ...backupLines(status.backup),
    // The partitions of a refused node are those with which the cluster was formed.
    ...(status.state === 'refused' ? [] : alignedLines([columns, ...rows])),
    ...logLines(logs, '-'),
    ...stopped.map(({ partition, stopped: why }) => `partition ${partition} stopped: ${why}`),
    ...(typeof status.nextPartition === 'number'
      ? [`more partitions follow: --from ${status.nextPartition}`]
      : []),
  ]);
}
