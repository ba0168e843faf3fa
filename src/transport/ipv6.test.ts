// Nodes that listen on IPv6 addresses and connect to each other, in cleartext and over TLS, with
// both transports.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { testCertificates } from '../../test/support/certificates.ts';
import { hasIpv6 } from '../../test/support/ports.ts';
import { parseEndpoint } from '../base/endpoint.ts';
import { Lane } from '../ports/transport.ts';
import { type BenchNode, transportBench } from '../testing/contracts/transport/bench.ts';
import { numberedFrame, plainFrame } from '../testing/contracts/transport/sample-frames.ts';
import { systemClock } from '../time/system-clock.ts';
import { grpcTransport } from './grpc.ts';
import { restTransport } from './rest.ts';
import type { SecurityOptions } from './security/security-options.ts';

const limits = { skip: !hasIpv6 && 'this machine has no IPv6 address ::1' };

interface Kind {
  readonly makeTransport: typeof grpcTransport;
  /** Whether nodes have certificates. */
  readonly isEncrypted: boolean;
}

const kinds: Readonly<Record<string, Kind>> = {
  gRPC: { makeTransport: grpcTransport, isEncrypted: false },
  'gRPC over TLS': { makeTransport: grpcTransport, isEncrypted: true },
  REST: { makeTransport: restTransport, isEncrypted: false },
  'REST over TLS': { makeTransport: restTransport, isEncrypted: true },
};

/** Where a node that listens at all addresses is called. */
const reachedAt: Readonly<Record<string, readonly string[]>> = {
  '[::1]:0': ['[::1]'],
  '[::]:0': ['[::1]', '127.0.0.1'],
};

for (const [name, { makeTransport, isEncrypted }] of Object.entries(kinds)) {
  for (const [listen, hosts] of Object.entries(reachedAt)) {
    test(
      `${name}: nodes that listen at ${listen} reach each other at ${hosts.join(' and ')}`,
      limits,
      async (t) => {
        const filesOf = isEncrypted ? await testCertificates(t, ['a', 'b']) : undefined;
        const bench = transportBench({
          make: () => makeTransport(),
          listen,
          clock: systemClock,
          outboxBytesMax: 0,
        });
        t.after(() => bench.close());
        const open = (nodeId: string): Promise<BenchNode> => {
          const security: SecurityOptions =
            filesOf === undefined ? { mode: 'insecure' } : { mode: 'mtls', ...filesOf(nodeId) };
          const transport = makeTransport({ security, backoffMsMin: 5, seed: 1 });
          t.after(() => transport.close());
          return bench.open(transport, { nodeId });
        };
        const a = await open('a');
        const b = await open('b');
        assert.equal(parseEndpoint(a.endpoint, { option: 'listen' }).host, listen.slice(1, -3));
        for (const [at, host] of hosts.entries()) {
          const endpointOf = (endpoint: string): string =>
            `${host}:${parseEndpoint(endpoint, { option: 'listen' }).port}`;
          a.transport.setPeer('b', endpointOf(b.endpoint));
          b.transport.setPeer('a', endpointOf(a.endpoint));
          await a.until(() => a.transport.send('b', Lane.bulk, numberedFrame(at)));
          await b.until(() => b.transport.send('a', Lane.control, numberedFrame(at)));
          await a.until(() => a.received.length === at + 1);
          await b.until(() => b.received.length === at + 1);
        }
        assert.deepEqual(
          b.frames('a', Lane.bulk).map(plainFrame),
          hosts.map((_, at) => plainFrame(numberedFrame(at))),
        );
        assert.deepEqual([...a.refusedBy, ...b.refusedBy], []);
      },
    );
  }
}
