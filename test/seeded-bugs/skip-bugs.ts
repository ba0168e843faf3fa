// The seeded bugs in the skipping of entries, which the model `skips` finds.

import type { SeededBug } from './bug.ts';

export const skipBugs: readonly SeededBug[] = [
  {
    id: 'skip-not-stored',
    says: 'A node forgets at a restart that it skips an entry.',
    profile: 'quick',
    model: 'skips',
    seed: 4,
    places: [{ function: 'decide', beside: 'takeWantedSkip', change: { without: 'storeMeta' } }],
  },
  {
    id: 'skip-takes-whole-entry',
    says: 'A skip drops the other commands of the same entry too.',
    profile: 'quick',
    model: 'skips',
    seed: 1,
    places: [{ function: 'withoutCommands', change: { condition: 'always', at: 2 } }],
  },
];
