// Bugs that break no safety rule, but stop writes or change leaders under a fault that never heals.

import type { SeededBug } from './bug.ts';

export const degradedBugs: readonly SeededBug[] = [
  {
    id: 'stalls-not-measured',
    says: 'A node does not wait for a peer that has stalled together with it.',
    profile: 'degraded',
    seed: 83,
    places: [{ function: 'stalledScale', change: { returns: '1' } }],
  },
  {
    id: 'stall-is-never-over',
    says: 'After a stall, a node waits longer also for a peer that has answered since.',
    profile: 'calm',
    seed: 1,
    places: [{ function: 'scaleAt', change: { returns: 'delay.scale' } }],
  },
  {
    id: 'slow-votes-not-awaited',
    says: 'A candidate campaigns again before slow votes can arrive.',
    profile: 'degraded',
    seed: 1,
    places: [{ function: 'isAnswered', beside: 'yieldToRival', change: { returns: 'true' } }],
  },
  {
    id: 'voters-not-held',
    says: 'A candidate that waits for slow votes lets its voters time out.',
    profile: 'degraded',
    seed: 1,
    places: [{ function: 'continueCampaign', change: { returns: 'undefined' } }],
  },
  {
    id: 'rivals-never-part',
    says: 'Two candidates on a long link split the vote again and again.',
    profile: 'degraded',
    seed: 1,
    places: [{ function: 'yieldToRival', change: { returns: 'undefined' } }],
  },
  {
    id: 'stalled-leader-stays',
    says: 'A leader whose entries do not arrive stays.',
    profile: 'degraded',
    seed: 3,
    places: [{ function: 'yieldIfUnreached', change: { returns: 'undefined' } }],
  },
  {
    id: 'narrow-link-is-dead',
    says: 'Parts of a frame are no sign of progress.',
    profile: 'degraded',
    seed: 28,
    places: [{ function: 'noteReceiving', beside: 'noteHeard', change: { returns: 'undefined' } }],
  },
  {
    id: 'slow-peers-look-well',
    says: 'A node keeps its stalls from the leader, which gives way to it.',
    profile: 'degraded',
    seed: 15,
    places: [{ function: 'ownTimeoutMs', change: { returns: 'settings.electionMs' } }],
  },
];
