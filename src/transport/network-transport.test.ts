// Which lanes a node opens to a peer, over gRPC and REST.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { must } from '../base/assert.ts';
import { Lane } from '../ports/transport.ts';
import { transportBench } from '../testing/contracts/transport/bench.ts';
import { numberedFrame } from '../testing/contracts/transport/sample-frames.ts';
import { virtualClock } from '../testing/virtual-clock.ts';
import { networkTransport } from './network-transport.ts';
import type { ConnectionEvents } from './outbound/peer-lane.ts';
import { checkedOptions } from './shared/transport-options.ts';

/** A node whose connections to its peer b do what the test says. */
async function openNode(t: TestContext) {
  const clock = virtualClock();
  const connections = new Map<Lane, ConnectionEvents>();
  const make = () =>
    networkTransport(checkedOptions({ seed: 1 }), {
      connector:
        () =>
        (_node, { lane }, events) => {
          connections.set(lane, events);
          const close = () => void connections.delete(lane);
          return { finish: close, close };
        },
    });
  const bench = transportBench({ make, listen: '127.0.0.1:0', clock, outboxBytesMax: 0 });
  t.after(() => bench.close());
  const node = await bench.node({ nodeId: 'a' });
  node.transport.setPeer('b', '127.0.0.1:1');
  clock.advance(1);
  const accept = (lane: Lane): void =>
    must(connections.get(lane), 'it is being connected').onAccepted(
      {
        ...{ clusterId: 'contract', nodeId: 'b', incarnation: 1 },
        protocolVersion: 2,
      },
      { trySend: () => true, waitingCount: 0 },
    );
  accept(Lane.control);
  accept(Lane.bulk);
  const sendSnapshot = () => node.transport.send('b', Lane.snapshot, numberedFrame(1));
  assert.equal(sendSnapshot(), false);
  clock.advance(1);
  accept(Lane.snapshot);
  assert.equal(sendSnapshot(), true);
  return { connections, node };
}

test('a snapshot lane that cannot connect is reported, and the peer stays reachable', async (t) => {
  const { connections, node } = await openNode(t);
  must(connections.get(Lane.snapshot), 'it is connected').onLost('no way');
  const [event] = node.events.filter(({ name }) => name === 'peer-unreachable');
  assert.deepEqual(event?.fields, {
    ...{ peer: 'b', endpoint: '127.0.0.1:1' },
    ...{ lane: Lane.snapshot, reason: 'no way' },
  });
  assert.equal(node.reachability.at(-1)?.isReachable, true);
});
