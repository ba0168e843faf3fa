// The seeded bugs in backups, which the models of backups find.

import type { SeededBug } from './bug.ts';

export const backupBugs: readonly SeededBug[] = [
  {
    id: 'backup-ends-at-its-snapshots',
    says: 'A backup lacks the entries from its snapshots to its cut.',
    profile: 'calm',
    model: 'backups',
    seed: 1,
    places: [{ function: 'contentOf', beside: 'backUp', change: { condition: 'always', at: 2 } }],
  },
  {
    id: 'retention-deletes-needed-base',
    says: 'Retention deletes a base that is older than the first kept cut, but still serves it.',
    profile: 'quick',
    model: 'continuous-backups',
    seed: 1,
    places: [{ function: 'needlessRule', change: { only: 'left', of: '&&' } }],
  },
];
