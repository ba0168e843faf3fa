// The rows of the table of metrics about named logs. Each has one series for each such log of which
// this node has a replica, so `namedLogsMax` bounds them.

import { must } from '../../../base/assert.ts';
import type { RetentionLimits } from '../../../cluster/named-logs.ts';
import { type LogExtent, logExtents } from '../../replica/index.ts';
import type { Api } from '../state/context.ts';
import type { Described, MeasuredRow } from './rows.ts';

type LogRow = MeasuredRow<{ readonly api: Api }>;

export const logRows: readonly LogRow[] = [
  rowOf(({ bytes }) => bytes, {
    name: 'kommander.named_log.size',
    unit: 'By',
    description: 'Size of the data that the replica of a named log on this node keeps.',
  }),
  rowOf(({ firstIndex }) => firstIndex, {
    name: 'kommander.named_log.first_index',
    unit: '{entry}',
    description: 'The lowest index from which a feed can read that replica.',
  }),
  rowOf((_, { bytes }) => bytes, {
    name: 'kommander.named_log.size_limit',
    unit: 'By',
    description: 'Its limit keep.bytes. Absent if it has none.',
  }),
  rowOf((_, { ms }) => ms && ms / 1_000, {
    name: 'kommander.named_log.age_limit',
    unit: 's',
    description: 'Its limit keep.ms. Absent if it has none.',
  }),
];

function rowOf(
  pick: (extent: LogExtent, keep: RetentionLimits) => number | undefined,
  described: Pick<Described, 'name' | 'unit' | 'description'>,
): LogRow {
  return {
    ...described,
    kind: 'gauge',
    labels: ['log'],
    measure: ({ api: { replicas, cluster } }) =>
      logExtents(replicas).map((extent) => {
        const { log } = cluster.map.entries.get(extent.partitionId) ?? {};
        const { name, keep } = must(log, 'the map has the log of an extent');
        return [pick(extent, keep), name];
      }),
  };
}
