// The seeded bugs that the model `databases` finds.

import type { SeededBug } from './bug.ts';

export const databaseBugs: readonly SeededBug[] = [
  {
    id: 'disk-error-is-a-result',
    says: 'A replica takes a damaged page or a full disk for the failure of a command.',
    profile: 'pauses',
    model: 'databases',
    seed: 1,
    places: [{ function: 'sharedCodeOf', change: { returns: "'SQLITE_ABORT'" } }],
  },
  {
    id: 'damaged-replica-is-not-rebuilt',
    says: 'A replica whose database is damaged stays so until its node is restarted.',
    profile: 'pauses',
    model: 'databases',
    seed: 1,
    places: [{ function: 'sourcesOf', beside: 'tickHealing', change: { returns: '[]' } }],
  },
  {
    id: 'rollback-keeps-the-tally',
    says: 'A replica that runs undone entries again counts their events twice.',
    profile: 'pauses',
    model: 'databases',
    seed: 3,
    places: [{ function: 'reload', beside: 'keepResult', change: { without: 'noteRolledBack' } }],
  },
  {
    id: 'full-disk-loses-answered-entries',
    says: 'Answered entries that a full disk has undone before their commit are not run again.',
    profile: 'pauses',
    model: 'databases',
    seed: 1,
    places: [{ function: 'runAgain', beside: 'checkCurrent', change: { condition: 'never' } }],
  },
];
