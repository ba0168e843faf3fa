// The finding of a continuous backup that does not advance.

import { thresholds } from '../../../base/thresholds.ts';
import { durationText, sizeText, timeText } from '../../../base/wording.ts';
import type { Finding } from '../../shared/index.ts';
import type { Facts } from './facts.ts';

export function backupFindings({ backup, own }: Facts): Finding[] {
  if (backup === undefined) return [];
  const { to, ageMs, newestCutMs, failure, isRefused, heldBytes } = backup;
  if (!isRefused && ageMs < thresholds.backupAgeMs) return [];
  return [
    {
      cause: 'backup-behind',
      severity: 'warning',
      summary: `the backup in ${to} ${isRefused ? 'has stopped, and ' : ''}may lack the writes of the last ${durationText(ageMs)}`,
      evidence: [
        failure ?? 'nothing has failed: snapshots or entries are still being uploaded',
        newestCutMs === undefined
          ? 'no cut is known that can be restored'
          : `its newest cut is of ${timeText(newestCutMs)}`,
        `node ${own.nodeId} holds ${sizeText(heldBytes)} of its log for it`,
      ],
      nextStep:
        'Remove the cause; the backup then continues by itself. `kommander backup list` shows the times that can be restored.',
    },
  ];
}
