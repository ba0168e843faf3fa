// The seeded bugs in the deployment of builds, which the model `builds` finds.

import type { SeededBug } from './bug.ts';

const inModel = { profile: 'elastic', model: 'builds' } as const;

export const buildBugs: readonly SeededBug[] = [
  {
    id: 'entries-overtake-numbers',
    says: 'A leader sends entries and snapshots to a peer that does not know their build.',
    ...inModel,
    seed: 3,
    places: [{ function: 'hasNumbers', change: { returns: 'true' } }],
  },
  {
    id: 'overtaken-call-fails',
    says: 'A call that a switch has overtaken is not made again.',
    ...inModel,
    seed: 1,
    places: [{ function: 'isOvertaken', beside: 'afterRefusal', change: { returns: 'false' } }],
  },
  {
    id: 'own-build-not-kept',
    says: 'A node offers a build that it has not stored.',
    ...inModel,
    seed: 1,
    places: [{ function: 'keep', beside: 'tryKeep', change: { returns: 'undefined' } }],
  },
];
