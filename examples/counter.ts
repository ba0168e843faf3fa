// A replicated counter. Three nodes (here in one process, usually on three hosts) add the same
// numbers in the same order. Acknowledged additions are on disk: run the program again, and the
// total continues from there.
//
//   npm run example -- counter

import { defineMachine, openNode } from 'kommander';

const counter = defineMachine({
  initial: () => ({ total: 0 }),
  commands: { add: (state, amount: number) => (state.total += amount) },
});

const members = { a: '127.0.0.1:8121', b: '127.0.0.1:8122', c: '127.0.0.1:8123' };

const nodes = await Promise.all(
  Object.keys(members).map((nodeId) =>
    openNode({ data: `.kommander/counter/${nodeId}`, nodeId, members, machines: { counter } }),
  ),
);
try {
  // Any node will do: a follower forwards the write to the leader.
  for (const node of nodes) {
    const total = await node.service(counter).add(7);
    console.log(`${node.nodeId} added 7: the total is ${total}`);
  }
} finally {
  await Promise.all(nodes.map((node) => node.close()));
}
