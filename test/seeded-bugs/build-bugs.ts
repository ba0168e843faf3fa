// The seeded bugs in the deployment of builds, which the models `builds` and `branches` find.

import type { SeededBug } from './bug.ts';

const inModel = { profile: 'elastic', model: 'builds' } as const;
const onBranches = { profile: 'calm', model: 'branches' } as const;

export const buildBugs: readonly SeededBug[] = [
  {
    id: 'entries-overtake-numbers',
    says: 'A leader sends entries and snapshots to a peer that does not know their build.',
    ...inModel,
    test: 'test/frozen/builds.test.ts',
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
  {
    id: 'rebuild-loses-a-column',
    says: 'A migration drops what another branch has added.',
    ...onBranches,
    test: 'test/frozen/builds.test.ts',
    places: [{ function: 'checkLosses', change: { returns: 'undefined' } }],
  },
  {
    id: 'build-lacks-its-index',
    says: 'A build takes over although an index that it needs is gone.',
    ...onBranches,
    seed: 65,
    places: [{ function: 'lackOf', change: { returns: '[]' } }],
  },
  {
    id: 'backport-runs-again',
    says: 'A file runs again under the name that another branch has given it.',
    ...onBranches,
    test: 'test/frozen/builds.test.ts',
    places: [
      {
        function: 'dueOf',
        beside: 'counterpartsOf',
        change: {
          returns: 'migrations.filter(({ name }) => !applied.some((each) => each.name === name))',
        },
      },
    ],
  },
  {
    id: 'image-switches-by-half',
    says: 'A service switches while another one of its image is blocked.',
    ...onBranches,
    seed: 1,
    places: [{ function: 'planOtherMachine', change: { returns: 'allowed' } }],
  },
];
