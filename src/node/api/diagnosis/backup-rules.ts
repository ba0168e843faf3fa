// The findings of a continuous backup that does not advance, that not all nodes see, that has lost
// recovery points, or whose retention period is unclear.

import { periodText } from '../../../base/durations.ts';
import { thresholds } from '../../../base/thresholds.ts';
import { durationText, sizeText, timeText } from '../../../base/wording.ts';
import type { Finding } from '../../shared/index.ts';
import type { BackupFacts } from '../state/continuous-backup.ts';
import type { Facts } from './facts.ts';

export function backupFindings({ backup, ownReport }: Facts): Finding[] {
  if (backup === undefined) return [];
  return [
    ...behindFindings(backup, ownReport.nodeId),
    ...lossFindings(backup),
    ...keepFindings(backup),
  ];
}

function keepFindings({ to, keep, keeps, keepAmbiguity, isSurveyOverdue }: BackupFacts): Finding[] {
  const periodsMs = new Set(keeps.values());
  const hasUnknown = periodsMs.delete(undefined);
  if (periodsMs.size <= 1 && !periodsMs.has(Infinity) && !(hasUnknown && isSurveyOverdue))
    return [];
  const evidence = [...keeps].map(([nodeId, keepMs]) => {
    if (keepMs === undefined) return `node ${nodeId} has not told its period: it is down`;
    return `node ${nodeId} has ${keepMs === Infinity ? 'an ambiguous period' : periodText(keepMs)}`;
  });
  return [
    {
      cause: 'backup-keep-unclear',
      severity: 'warning',
      summary: `the members do not name one clear period, so the backup in ${to} keeps ${keep}`,
      evidence: [...evidence, ...(keepAmbiguity === undefined ? [] : [keepAmbiguity])],
      nextStep:
        'Give every node the same `backup.keep` (--backup-keep), with a clear unit, as in 180d or 6min. Start or remove a member that has not told its period.',
    },
  ];
}

function lossFindings({ to, loss }: BackupFacts): Finding[] {
  if (loss === undefined) return [];
  return [
    {
      cause: 'backup-damaged',
      severity: 'warning',
      summary: `the backup in ${to} is damaged: some recovery points cannot be restored`,
      evidence: [loss],
      nextStep:
        'Find out what deletes objects there, such as a lifecycle rule. `kommander backup check` lists the times that can still be restored. The finding ends when the object is put back, or the lost times are older than `keep`.',
    },
  ];
}

/** At most one finding. */
function behindFindings(backup: BackupFacts, nodeId: string): Finding[] {
  const { to, ageMs, newestCutMs, failure, isRefused, heldBytes } = backup;
  // The threshold allows for the default interval of one second; a longer interval adds to it.
  const isLate = ageMs >= thresholds.backupAgeMs + backup.intervalMs - 1_000;
  if (!isRefused && !isLate) return differenceFindings(backup);
  const remedy = backup.isVolumeHung
    ? 'The backup continues when the same mount answers. If the volume was mounted again, restart the process of every node that used the old mount, one at a time: its call there may never return.'
    : 'Remove the cause; the backup then continues by itself.';
  return [
    {
      cause: 'backup-behind',
      severity: 'warning',
      summary: `the backup in ${to} ${isRefused ? 'has stopped, and ' : ''}may lack the writes of the last ${durationText(ageMs)}`,
      evidence: [
        failure ?? 'nothing has failed: snapshots or entries are still being uploaded',
        newestCutMs === undefined
          ? 'no recovery point is known that can be restored'
          : `its newest recovery point is of ${timeText(newestCutMs)}`,
        `node ${nodeId} holds ${sizeText(heldBytes)} of its log for it`,
      ],
      nextStep: `${remedy} \`kommander backup list\` shows the times that can be restored.`,
    },
  ];
}

function differenceFindings({ to, differences }: BackupFacts): Finding[] {
  if (differences.size === 0) return [];
  return [
    {
      cause: 'backup-behind',
      severity: 'warning',
      summary: `not all nodes see the backup in ${to}; it will stop when one of those leads partition 0`,
      evidence: [...differences].map(([nodeId, reason]) => `on node ${nodeId}: ${reason}`),
      nextStep:
        'Give all nodes one destination that they share, such as a bucket or a network volume, and the same key.',
    },
  ];
}
