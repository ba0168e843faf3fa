// Bugs that break no safety rule, but stop writes or change leaders under a fault that never heals.

import type { SeededBug } from './bug.ts';

export const degradedBugs: readonly SeededBug[] = [
  {
    id: 'stalls-not-measured',
    says: 'A node that has stalled keeps its configured election timeout.',
    profile: 'degraded',
    seed: 2,
    places: [{ function: 'noteDelay', change: { returns: 'undefined' } }],
  },
  {
    id: 'stall-is-never-over',
    says: 'After a stall, a node waits longer also for a peer that has answered since.',
    profile: 'calm',
    test: 'test/node/leadership/degraded.test.ts',
    places: [{ function: 'scaleAt', change: { returns: 'delay.scale' } }],
  },
  {
    id: 'stalled-leader-stays',
    says: 'A leader whose entries do not arrive stays.',
    profile: 'degraded',
    seed: 3,
    places: [{ function: 'isUnreached', beside: 'stallVerdict', change: { returns: 'false' } }],
  },
  {
    id: 'narrow-link-is-dead',
    says: 'Parts of a frame are no sign of progress.',
    profile: 'degraded',
    test: 'test/node/leadership/degraded.test.ts',
    places: [{ function: 'noteReceiving', beside: 'hasContact', change: { returns: 'undefined' } }],
  },
  {
    id: 'priority-0-never-stands-in',
    says: 'A replica of priority 0 waits for its timeout although no other can win.',
    profile: 'regions',
    test: 'test/node/distance/priorities.test.ts',
    places: [{ function: 'campaignIfNeeded', change: { returns: 'undefined' } }],
  },
  {
    id: 'successor-may-be-restoring',
    says: 'A leader hands over to a replica that has not applied the log.',
    profile: 'snapshots',
    test: 'test/node/leadership/successors.test.ts',
    places: [{ function: 'isUnready', change: { returns: 'false' } }],
  },
  {
    id: 'slow-peers-look-well',
    says: 'A node keeps its stalls from the leader, which gives way to it.',
    profile: 'degraded',
    seed: 15,
    places: [{ function: 'ownTimeoutMs', change: { returns: 'replicas.settings.electionMs' } }],
  },
];
