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
    id: 'cut-of-moving-logs',
    says: 'A cut is taken while leaders go on appending.',
    profile: 'calm',
    model: 'backups',
    seed: 1,
    places: [
      { function: 'stoodStill', change: { returns: 'true' } },
      { function: 'awaitsPause', change: { returns: 'false' } },
    ],
  },
  {
    id: 'cut-by-stale-leader',
    says: 'A cut takes the word of a leader that no quorum has confirmed.',
    profile: 'calm',
    model: 'backups',
    seed: 1,
    places: [{ function: 'isConfirmed', beside: 'findLeads', change: { returns: 'true' } }],
  },
  {
    id: 'cut-with-outdated-map',
    says: 'A cut does not compare the ranges of the leaders with its map.',
    profile: 'ranges',
    model: 'backups',
    seed: 1,
    places: [{ function: 'cutAt', beside: 'takeCut', change: { condition: 'never', at: 3 } }],
  },
  {
    id: 'cut-listed-before-its-base',
    says: 'A continuous backup lists a cut whose base is still being uploaded.',
    profile: 'ranges',
    model: 'continuous-backups',
    seed: 1,
    places: [{ function: 'adoptLayout', change: { condition: 'never', at: 3 } }],
  },
  {
    id: 'retention-deletes-needed-base',
    says: 'Retention deletes a base that is older than the first kept cut, but still serves it.',
    profile: 'quick',
    model: 'continuous-backups',
    seed: 2,
    places: [{ function: 'needlessRule', change: { only: 'left', of: '&&' } }],
  },
];
