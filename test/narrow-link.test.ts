// Real transports on a link on which one frame takes longer than the keep-alive and the election
// timeout. The nodes and the link share this process, so a busy computer slows all of them alike.
// Slow: the frame takes seconds.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { staticDiscovery } from '../src/discovery/static.ts';
import { openNode } from '../src/index.ts';
import { grpcTransport } from '../src/transport/grpc.ts';
import { restTransport } from '../src/transport/rest.ts';
import { socketTransport } from '../src/transport/socket.ts';
import { memoryWal } from '../src/wal/memory.ts';
import { faultyLinks } from './support/faulty-link.ts';
import { freePorts } from './support/ports.ts';

const transports = { socket: socketTransport, grpc: grpcTransport, rest: restTransport };
const patient = { timeoutMs: 60_000 };

for (const [name, transportOf] of Object.entries(transports)) {
  test(`an entry that takes seconds on a narrow link is committed by its leader (${name})`, async (t) => {
    using links = faultyLinks();
    const listens = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
    const members: Record<string, string> = {};
    for (const [at, listen] of listens.entries()) members[`n${at}`] = await links.proxy(listen);
    const nodes = await Promise.all(
      listens.map((listen, at) =>
        openNode({
          ...{ nodeId: `n${at}`, listen, members, discovery: staticDiscovery(members) },
          ...{ wal: memoryWal(), transport: transportOf({ keepAliveMs: 400 }) },
          ...{ electionTicks: 10, logger() {} },
        }),
      ),
    );
    t.after(() => Promise.all(nodes.map((node) => node.close())));
    let term = 0;
    for (const node of nodes) ({ term } = await node.replicate(1, 'x', Uint8Array.of(1), patient));
    const leader = nodes.find((node) => node.isLeader(1));
    links.bytesPerSecond = 100_000;
    assert.equal((await leader?.replicate(1, 'x', new Uint8Array(300_000), patient))?.term, term);
  });
}
