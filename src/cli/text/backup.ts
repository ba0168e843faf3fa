// Formats the output of the backup commands: the times that can be restored, and the result of a
// check. A cut is a recovery point.

import { durationText } from '../../base/wording.ts';
import type { BackupStatus, RestoreResult } from '../../index.ts';
import type { Wire } from '../remote/wire.ts';
import { linesText } from '../terminal/table.ts';

/** While there are writes, a cut is at most this old. */
const usualLagMsMax = 5_000;

/** A backup whose newest records were deleted looks like that of a cluster without later writes. */
const endAdvice =
  'whether the cluster has later writes that are missing here, `kommander status` tells';

export interface ListingJson {
  readonly clusterId: string;
  readonly periods: readonly { readonly from: string; readonly until: string }[];
  readonly damage?: string;
  readonly loss?: string;
}

export interface CheckJson extends ListingJson {
  readonly cutCount: number;
  readonly damagedCount: number;
  readonly problems: readonly string[];
  readonly builds?: RestoreResult['builds'];
}

export function listingText({ clusterId, periods, damage, loss }: ListingJson): string {
  const lines = periods.flatMap(({ from, until }, at) => {
    const gapMs = Date.parse(from) - Date.parse(periods[at - 1]?.until ?? '');
    const gap = gapMs >= 0 ? `  a gap of ${durationText(gapMs)}` : '  the clock was set back';
    return [...(at > 0 ? [gap] : []), from === until ? `  ${from}` : `  ${from} to ${until}`];
  });
  const times = periods.length > 0 ? 'these times' : 'no time';
  return linesText([
    `the backup of cluster ${clusterId} can be restored to ${times}`,
    ...lines,
    ...(loss ? [`other times are lost: ${loss}`] : []),
    ...(damage ? [`later recovery points are lost: ${damage}`] : []),
  ]);
}

export function checkText(check: CheckJson): string {
  const { cutCount, damagedCount, problems } = check;
  const cuts = cutCount === 1 ? '1 recovery point' : `${cutCount} recovery points`;
  const loss = damagedCount > 0 ? `${damagedCount} cannot be restored` : 'an object is damaged';
  const verdict = problems.length === 0 ? 'all are intact' : loss;
  const needs = buildLines('a restore may need', check.builds);
  return (
    linesText([`checked ${cuts}: ${verdict}`, ...problems]) +
    listingText(check) +
    linesText([endAdvice, ...needs])
  );
}

function buildLines(subject: string, needs: RestoreResult['builds'] = []): string[] {
  return needs.flatMap(({ machine, builds }) => [
    `${subject} ${builds.length === 1 ? 'build' : 'the builds'} ${builds.join(', ')} of ${machine}; a backup has no code, so add what the image lacks:`,
    `  kommander freeze FILE ${builds.map((build) => `--keep ${build}`).join(' ')}`,
  ]);
}

/** @param memberCount of the new cluster */
export function recoveryPointText(
  { time, versions, builds, neededIndexes = [] }: RestoreResult,
  memberCount: number,
): string {
  const at = time.toISOString();
  return linesText([
    `chose the recovery point of ${at}${memberCount > 1 ? '; all members need this one' : ''}`,
    ...neededIndexes.map(
      ({ partitionId, index }) =>
        `the program's state of partition ${partitionId} must reach entry ${index}`,
    ),
    ...versions.map(({ machine, oldest, newest }) => {
      const needed = oldest === newest ? `version ${oldest}` : `versions ${oldest} to ${newest}`;
      return `the first start needs ${needed} of ${machine}`;
    }),
    // Unlike a continuous backup, a one-off backup does not record the services' versions.
    ...buildLines(`the first start ${versions.length > 0 ? 'needs' : 'may need'}`, builds),
  ]);
}

/** An idle cluster adds nothing to its backup, so the backup cannot tell why a cut is old. */
export function lagText({ time }: RestoreResult, atMs: number | undefined): string {
  const lagMs = (atMs ?? 0) - time.getTime();
  if (lagMs <= usualLagMsMax) return '';
  return `the recovery point is ${durationText(lagMs)} before --at: nothing was written in between, or recovery points are that far apart, or the backup had stopped\n`;
}

/** For the status of a node, whose JSON has `null` for what is unknown. */
export function backupLines(backup: Wire<BackupStatus> | undefined): string[] {
  if (backup === undefined) return [];
  const { to, keep, ageMs, newestCutMs, failure, loss } = backup;
  const cut = newestCutMs
    ? `newest recovery point ${new Date(newestCutMs).toISOString()}`
    : `no recovery point ${failure ? 'is known to be intact' : 'yet'}`;
  const line = `backup: ${to}, ${cut}, at most ${durationText(ageMs)} behind`;
  return [
    line,
    ...(keep ? [`the backup keeps ${keep}`] : []),
    ...(failure ? [`the backup waits: ${failure}`] : []),
    ...(loss
      ? [`the backup is damaged, and some recovery points cannot be restored: ${loss}`]
      : []),
  ];
}
