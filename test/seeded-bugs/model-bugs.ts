// The seeded bugs that the models of the simulator find: each breaks one promise of a feature.

import type { SeededBug } from './bug.ts';

export const modelBugs: readonly SeededBug[] = [
  // Sessions
  // Tickets
  // Reads
  {
    id: 'lease-ignores-suspension',
    says: 'Only the monotonic clock ends a lease.',
    profile: 'leases',
    model: 'reads',
    seed: 4,
    places: [
      {
        function: 'ageMs',
        beside: 'momentOf',
        change: { returns: '(clock.monotonicMs() - moment.monotonicMs) * fastestToSlowest' },
      },
    ],
  },
  {
    id: 'lease-survives-transfer',
    says: 'A leader keeps its lease when it has told another replica to campaign.',
    profile: 'leases',
    model: 'reads',
    seed: 1,
    places: [{ function: 'sendTimeoutNow', change: { without: 'isLeaseForfeited' } }],
  },
  {
    id: 'refusal-taken-for-promise',
    says: 'A refusal counts as a promise of the longest kind.',
    profile: 'leases',
    model: 'reads',
    seed: 3,
    places: [{ function: 'renew', beside: 'tryLease', change: { replace: 'min', by: 'max' } }],
  },
  {
    id: 'promise-not-kept',
    says: 'A voter that has promised votes for another replica.',
    profile: 'leases',
    model: 'reads',
    seed: 1,
    places: [{ function: 'breaksPromise', change: { returns: 'false' } }],
  },
  {
    id: 'promise-forgotten-by-restart',
    says: 'A restart ends the promises of a voter.',
    profile: 'leases',
    model: 'reads',
    seed: 1,
    places: [{ function: 'isPromised', change: { only: 'left', of: '||' } }],
  },
  {
    id: 'lease-read-not-applied',
    says: 'A lease read does not wait until the commit index is applied.',
    profile: 'leases',
    model: 'reads',
    seed: 1,
    places: [{ function: 'knownIndex', change: { replace: 'commitIndex', by: 'appliedIndex' } }],
  },
  {
    id: 'bound-not-checked',
    says: 'A replica that was current once serves bounded reads for ever.',
    profile: 'leases',
    model: 'reads',
    seed: 1,
    places: [{ function: 'tryWithin', change: { condition: 'never', at: 2 } }],
  },
  // Change feed
  // Recipes
];
