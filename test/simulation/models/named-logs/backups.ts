// Checks that a backup has the names of the logs, and all their entries that are within the limits.

import { applicationEntries } from '../../../../src/node/shared/formats/session-entries.ts';
import { singleSource } from '../../../../src/offline/backup/single-source.ts';
import { checkedContents } from '../../../../src/offline/backup/source.ts';
import type { PartitionId } from '../../../../src/ports/wal.ts';
import type { LogIndex } from '../../../../src/raft/types.ts';
import { received } from '../backups.ts';
import type { ModelProcess } from '../support/model.ts';
import { type Run, recordOf } from './logs.ts';

/** @param partitionIds logs that this node knows */
export async function checkBackup(
  run: Run,
  { node }: ModelProcess,
  partitionIds: readonly PartitionId[],
): Promise<void> {
  const committedCounts = new Map(partitionIds.map((id) => [id, recordOf(run, id).entries.length]));
  const source = await singleSource(await received(node.backup()));
  const indexes = new Map(partitionIds.map((id) => [id, new Set<LogIndex>()]));
  for await (const content of checkedContents(source)) {
    if ('pieces' in content) for await (const _ of content.pieces ?? []);
    const stored = 'entries' in content ? content.entries : [];
    for (const { index } of stored.flatMap((entry) => applicationEntries(entry)))
      indexes.get(content.copy.partitionId)?.add(index);
  }
  for (const [partitionId, committedCount] of committedCounts) {
    const { name, entries, passedCount, isRemoved } = recordOf(run, partitionId);
    if (isRemoved) continue;
    const missing = entries
      .slice(passedCount, committedCount)
      .find(({ index }) => !indexes.get(partitionId)?.has(index));
    run.check(
      missing === undefined && source.map.entries.get(partitionId)?.log?.name === name,
      'A backup has every named log, with the entries that are within its limits',
      () => `it lacks ${missing === undefined ? `the name ${name}` : `entry ${missing.index}`}`,
      partitionId,
    );
    run.count('backups');
  }
}
