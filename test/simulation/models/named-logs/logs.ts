// What the parts of the model of named logs share.

import { must } from '../../../../src/base/assert.ts';
import type { PartitionId } from '../../../../src/ports/wal.ts';
import type { LogRecord } from '../../../../src/testing/simulation/records/named-logs.ts';
import type { ModelRun } from '../support/model.ts';

export const counters = {
  written: 'writes to named logs that were acknowledged',
  found: 'calls of createPartition that got a log which another call had got',
  refused: 'calls of createPartition that were refused for other limits',
  changed: 'calls of setRetention that succeeded',
  removed: 'logs that were removed',
  read: 'entries that feeds delivered',
  begunLate: "feeds from 'first' that began after dropped entries",
  begunAtDate: 'feeds from a Date that delivered an entry',
  begunAtEnd: "feeds from 'end' that delivered an entry",
  compacted: 'feeds that fell behind the limits',
  backups: 'backups of named logs that were checked',
} as const;

export type Run = ModelRun<keyof typeof counters>;

export function recordOf(run: Run, partitionId: PartitionId): Readonly<LogRecord> {
  return must(run.namedLog(partitionId), 'a node knows only logs that a map has had');
}
