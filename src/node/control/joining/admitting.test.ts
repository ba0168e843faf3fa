// The limit of a member's answers that no cluster of a test reaches.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { memberCountMax } from '../../../cluster/roster.ts';
import { genesisState } from '../../../cluster/system-state.ts';
import type { Host } from '../../host.ts';
import { clusterIdOf, newGenesis, replicaIdsOf } from '../../shared/formats/genesis-record.ts';
import { newRosterWork } from '../state/roster.ts';
import { answerAsMember } from './admitting.ts';

test('a cluster of 1,024 nodes admits no more', () => {
  const names = Array.from({ length: memberCountMax }, (_, at) => [`n${at}`, undefined] as const);
  const roster = genesisState(new Map(names), 1);
  const genesis = newGenesis(roster, 'n0', 'f');
  const host = {
    ...{ genesis, roster, state: 'running', settings: { nodeId: 'n0' } },
    replicaIds: replicaIdsOf(genesis, roster),
    rosterWork: newRosterWork(),
    reachable: new Set(),
    map: roster.map,
    starts: new Map(),
    releases: { own: { generation: 5, holdGeneration: 5 }, peers: new Map() },
    partitions: new Map([[0, { id: 0 }]]),
  } as unknown as Host;
  const node = { clusterId: clusterIdOf(genesis), nonce: 'e', endpoint: 'x:1' };
  assert.throws(() => answerAsMember(host.control, 'x', { kind: 'join', role: 'voter', ...node }), {
    code: 'MEMBERSHIP_REFUSED',
    message: /has 1024 nodes, the maximum: remove one first/,
  });
});
