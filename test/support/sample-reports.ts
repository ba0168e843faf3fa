// Reports in which every field has a value of its own, for the tests of their formats.

import type { NodeReport, ReplicaReport } from '../../src/index.ts';

const failure = { code: 'E', message: 'm' };

export const sampleNodeReport: NodeReport = {
  ...{ nodeId: 'a', release: '1', state: 'failed', failure, wallMs: 1, uptimeMs: 2 },
  ...{ electionMs: 3, replicaCount: 4, leaderCount: 5, meters: {} as NodeReport['meters'] },
  disk: { space: { freeBytes: 6, totalBytes: 7 }, fullMs: 8, syncMs: 0.5, busyMs: 9 },
  blocked: { forMs: 10, agoMs: 11, isByDisk: true },
  certificate: { file: 'f', endsAtMs: 12 },
  connections: [
    {
      peer: 'b',
      endpoint: 'b:1',
      isConnected: false,
      silentMs: 13,
      failure: 'x',
      directory: 'other',
      clock: undefined,
    },
  ],
  removals: [{ nodeId: 'c', agoMs: 14 }],
  rangeChanges: [
    { kind: 'merge', sourceId: 15, targetId: 16, phase: 'p', phaseMs: 17, problem: 'y' },
  ],
};

export const sampleReplicaReport: ReplicaReport = {
  ...{ partitionId: 1, nodeId: 'a', role: 'leader', term: 2, leader: 'a', isAsleep: true },
  ...{ voters: ['a'], votersOutgoing: ['b'], learners: ['c'], stopped: failure },
  ...{ lastIndex: 5, commitIndex: 4, lastApplied: 3, queuedProposals: 6 },
  ...{ leaderlessMs: 7, commitDelayMs: 8, applyDelayMs: 9 },
  behind: [{ nodeId: 'b', matchIndex: 10, delayMs: 11, needsSnapshot: true }],
  log: { entries: 12, bytesSinceCheckpoint: 13, isLong: false, keptBy: 'hold', keeper: 'k' },
};
