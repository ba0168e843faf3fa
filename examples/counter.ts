// A replicated counter. Three nodes (here in one process, usually on three machines) add the same
// numbers in the same order. Acknowledged additions are on disk: run the program again, and the
// total continues from there.
//
//   npm run build && node examples/counter.ts

import { defineMachine, openNode } from 'kommander';
import { staticDiscovery } from 'kommander/discovery/static';
import { grpcTransport } from 'kommander/transport/grpc';
import { durableWal } from 'kommander/wal';

const counter = defineMachine({
  initial: () => ({ total: 0 }),
  apply(state, amount: number) {
    state.total += amount;
    return state.total;
  },
});

const members = { a: '127.0.0.1:8121', b: '127.0.0.1:8122', c: '127.0.0.1:8123' };

function openMember([nodeId, listen]: [string, string]) {
  return openNode({
    nodeId,
    listen,
    wal: durableWal({ path: `.kommander/counter/${nodeId}` }),
    transport: grpcTransport(),
    discovery: staticDiscovery(members),
    stateMachine: counter,
  });
}

const nodes = await Promise.all(Object.entries(members).map(openMember));
try {
  // Any node will do: a follower forwards the write to the leader.
  for (const node of nodes) {
    const total = await node.partition(1, counter).replicate(7, { retry: true });
    console.log(`${node.nodeId} added 7: the total is ${total}`);
  }
} finally {
  await Promise.all(nodes.map((node) => node.close()));
}
