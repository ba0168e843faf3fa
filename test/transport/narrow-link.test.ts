// Real transports on a link on which one frame takes longer than the keep-alive and the election
// timeout. The nodes and the link share this process, so a busy host slows all of them alike.
// Slow: the frame takes seconds.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { must } from '../../src/base/assert.ts';
import { staticDiscovery } from '../../src/discovery/static.ts';
import { openNode } from '../../src/index.ts';
import { grpcTransport } from '../../src/transport/grpc.ts';
import { restTransport } from '../../src/transport/rest.ts';
import { socketTransport } from '../../src/transport/socket.ts';
import { memoryWal } from '../../src/wal/memory.ts';
import { type FaultyLinks, faultyLinks } from '../support/faulty-link.ts';
import { journal } from '../support/journal.ts';
import { freePorts } from '../support/ports.ts';

const transports = { socket: socketTransport, grpc: grpcTransport, rest: restTransport };
const patient = { timeoutMs: 60_000 };

/** Three nodes behind proxies. `open` starts one of them, also again. */
async function proxied(t: TestContext, links: FaultyLinks, transportOf: typeof socketTransport) {
  const listens = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
  const members: Record<string, string> = {};
  for (const [at, listen] of listens.entries()) members[`n${at}`] = await links.proxy(listen);
  const seats = listens.map((listen, at) => ({ nodeId: `n${at}`, listen, wal: memoryWal() }));
  const open = async (at: number) => {
    const transport = transportOf({ keepAliveMs: 400 });
    const node = await openNode({
      ...must(seats[at], 'there are three'),
      ...{ members, discovery: staticDiscovery(members), transport, stateMachine: journal },
      ...{ electionTicks: 10, trailingEntries: 0, logger() {} },
    });
    t.after(() => node.close());
    return { node, transport };
  };
  const opened = await Promise.all([0, 1, 2].map(open));
  const nodes = opened.map(({ node }) => node);
  let term = 0;
  for (const node of nodes) ({ term } = await node.replicate(1, 'x', 'x', patient));
  const leaderAt = nodes.findIndex((node) => node.isLeader(1));
  return { nodes, open, term, leaderAt, leader: must(nodes[leaderAt], 'one leads') };
}

for (const [name, transportOf] of Object.entries(transports)) {
  test(`an entry that takes seconds on a narrow link is committed by its leader (${name})`, async (t) => {
    using links = faultyLinks();
    const { leader, term } = await proxied(t, links, transportOf);
    links.bytesPerSecond = 100_000;
    assert.equal((await leader.replicate(1, 'x', 'x'.repeat(300_000), patient)).term, term);
  });
}

test('a snapshot whose pieces take longer than an election timeout is sent once', async (t) => {
  using links = faultyLinks();
  const { nodes, open, leader, leaderAt } = await proxied(t, links, socketTransport);
  const awayAt = (leaderAt + 1) % 3;
  await nodes[awayAt]?.close();
  const stateBytes = 1_600_000;
  for (const half of 'xy') await leader.replicate(1, 'x', half.repeat(stateBytes / 2), patient);
  await leader.checkpoint(1, patient);
  links.bytesPerSecond = 300_000;
  const { node, transport } = await open(awayAt);
  await new Promise((resolve) => node.on('snapshotRestored', resolve));
  assert.ok(
    transport.stats().bytesReceived < 1.2 * stateBytes,
    `${transport.stats().bytesReceived}`,
  );
});
