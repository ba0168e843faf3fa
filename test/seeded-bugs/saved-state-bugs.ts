// The seeded bugs of the option `savedIndex`.

import type { SeededBug } from './bug.ts';

const model = 'saved-state';

export const savedStateBugs: readonly SeededBug[] = [
  {
    id: 'checkpoint-passes-the-saved-state',
    says: 'A checkpoint compacts entries that came after the program had saved its state.',
    profile: 'quick',
    model,
    seed: 2,
    places: [
      {
        function: 'advanceBaseToSaved',
        change: { returns: 'advanceLogOnlyBase(replicas, partition, entry, entry)' },
      },
    ],
  },
  {
    id: 'new-machine-skips-entries',
    says: 'A new machine continues after compacted entries that its program lacks.',
    profile: 'standbys',
    model,
    seed: 2,
    places: [{ function: 'admitsSnapshot', change: { returns: 'true' } }],
  },
  {
    id: 'replay-begins-at-the-base',
    says: 'A program with an older state does not get the entries up to the base of the log.',
    profile: 'quick',
    model,
    seed: 6,
    places: [{ function: 'deliverBelowBase', change: { returns: 'undefined' } }],
  },
];
