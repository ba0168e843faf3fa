// Reads the states and commands of one machine from a backup, for `replay.ts`.

import { invalidOption } from '../../base/errors.ts';
import { historyOf } from '../../cluster/builds.ts';
import { machineField, type PartitionMap } from '../../cluster/partition-map.ts';
import { type HistoryContent, historyContents } from '../../offline/backup/history.ts';
import { millisecondsOf, openSource } from '../../offline/backup/open-backup.ts';
import {
  checkedContents,
  type RestoreSource,
  type SourceCopy,
} from '../../offline/backup/source.ts';
import type { BackupAccess, BackupLocation } from '../../ports/backup-store.ts';
import type { BuildNews } from '../../ports/builds.ts';
import type { Timestamp } from '../../ports/clock.ts';

/** The argument of `checkDeployment` for a replay. */
export interface BackupCheck {
  /** The machine that runs today, and the one to deploy. Both are results of `defineMachine`. */
  readonly from: { readonly definition: object };
  readonly to: { readonly definition: object };
  /** Where the backup is, or options as for `restoreBackup`. It is only read. */
  readonly backup:
    | string
    | (BackupAccess & {
        readonly from: BackupLocation;
        /** The replay ends here. Default: the newest recovery point. */
        readonly at?: Date | string;
        /**
         * Commands are compared from here on, as far as a continuous backup reaches back. Default:
         * 24 hours before the end.
         */
        readonly since?: Date | string;
      });
  /** The name of the machine in the option `machines`, if the backup has several. */
  readonly machine?: string;
}

const defaultPeriodMs = 86_400_000;

interface Traffic {
  /** What the cluster had recorded of the machine's builds at the recovery point. */
  readonly buildRecords: BuildNews;
  /** Of the machine's partitions only. @param oldest the deployed code's first version */
  readonly contents: (oldest: number) => AsyncIterable<HistoryContent>;
  /** The time of the recovery point at which the replay ends. */
  readonly timestamp: Timestamp;
  readonly timeMs: number;
  readonly wantedSinceMs: number;
}

export async function openTraffic({ backup, machine }: BackupCheck): Promise<Traffic> {
  const { since, ...location } =
    typeof backup === 'string' ? { from: backup, since: undefined } : backup;
  const requestedSinceMs = since === undefined ? undefined : millisecondsOf(since, 'since');
  const { source, timeMs, history } = await openSource(location);
  const nameIn = (map: PartitionMap, { partitionId }: { partitionId: number }): string =>
    machineField(map, partitionId).machine ?? 'stateMachine';
  const names = [...new Set(source.copies.slice(1).map((copy) => nameIn(source.map, copy)))];
  const name = machine ?? (names.length === 1 ? names[0] : undefined);
  if (name === undefined || !names.includes(name))
    throw invalidOption('machine', `must name one of the backup's: ${names.join(', ')}`);
  if (requestedSinceMs !== undefined && history === undefined)
    throw invalidOption('since', 'has no effect on a single backup, which has one time; omit it');
  const sinceMs = requestedSinceMs ?? timeMs - defaultPeriodMs;
  if (sinceMs > timeMs) {
    const end = new Date(timeMs).toISOString();
    throw invalidOption(
      'since',
      `is after the recovery point of ${end}, where the replay ends; go back further`,
    );
  }
  const space = Math.max(0, source.map.machines.indexOf(name));
  const buildRecords = { space, history: historyOf(source.map.builds, space) };
  const commonFields = {
    buildRecords,
    timestamp: source.timestamp,
    timeMs,
    wantedSinceMs: sinceMs,
  };
  if (history === undefined)
    return {
      ...commonFields,
      contents: () => contentsOf(source, (copy) => nameIn(source.map, copy) === name),
    };
  const contents = (oldest: number) =>
    historyContents(history, {
      sinceMs,
      // Chooses the snapshot to start from. One that is older than any version of the deployed code
      // is skipped, unless it is the last.
      shouldRead: (base, { map }, isLast) =>
        nameIn(map, base) === name && (isLast || Math.max(1, base.machineVersion) >= oldest),
    });
  return { ...commonFields, contents };
}

async function* contentsOf(
  source: RestoreSource,
  isWanted: (copy: SourceCopy) => boolean,
): AsyncGenerator<HistoryContent, undefined> {
  for await (const content of checkedContents(source)) {
    if (isWanted(content.copy)) yield content;
    else if ('pieces' in content) for await (const _ of content.pieces ?? []);
  }
}
