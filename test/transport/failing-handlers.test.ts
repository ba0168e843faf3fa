// An exception in the handler of a connection fails that caller only.

import assert from 'node:assert/strict';
import type { X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { get } from 'node:https';
import { test } from 'node:test';
import { openNode } from '../../src/index.ts';
import { ownerNames } from '../../src/net/tls/certificate-owner.ts';
import { CertificateChecks } from '../../src/net/tls/checks.ts';
import { transportBench } from '../../src/testing/contracts/transport/bench.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import { grpcTransport } from '../../src/transport/grpc.ts';
import { PeerGate } from '../../src/transport/inbound/peer-gate.ts';
import { restTransport } from '../../src/transport/rest.ts';
import { socketTransport } from '../../src/transport/socket.ts';
import { testCertificates } from '../support/certificates.ts';
import { freePorts } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

function bug(): never {
  throw new TypeError('a bug');
}

test('a certificate may lack a subject, for which some versions of Node.js give undefined', () => {
  const certificate = { subjectAltName: 'email:reports@example.com' } as X509Certificate;
  assert.deepEqual(ownerNames(certificate, undefined), ['']);
});

test('an exception after a TLS handshake ends one connection, at either port (slow)', async (t) => {
  const filesOf = await testCertificates(t, ['a'], ['127.0.0.1']);
  const [peerPort, httpPort] = await freePorts(2);
  const failures: string[] = [];
  const { certificateFile, keyFile } = filesOf('a');
  await using _ = await openNode({
    nodeId: 'a',
    members: { a: `127.0.0.1:${peerPort}` },
    data: temporaryDirectory(t),
    security: { mode: 'mtls', ...filesOf('a') },
    http: { listen: `127.0.0.1:${httpPort}`, tls: { certificateFile, keyFile } },
    logger: ({ name, fields }) => {
      if (name === 'handler-failed') failures.push(String(fields.error));
    },
  });
  const client = filesOf('client');
  const [ca, cert, key] = [client.caFile, client.certificateFile, client.keyFile].map((file) =>
    readFileSync(file),
  );
  const isAnswered = (port: number | undefined) =>
    new Promise((resolve) => {
      const options = { host: '127.0.0.1', port, ca, cert, key, agent: false };
      get(options, (answer) => answer.resume().on('end', () => resolve(true))).on('error', () =>
        resolve(false),
      );
    });
  for (const port of [peerPort, httpPort]) {
    t.mock.method(CertificateChecks.prototype, 'noteCaller', bug, { times: 1 });
    assert.deepEqual([await isAnswered(port), await isAnswered(port)], [false, true]);
    assert.match(String(failures.pop()), /TypeError: a bug/);
  }
});

for (const make of [socketTransport, grpcTransport, restTransport])
  test(`a peer connects after an exception in its handshake: ${make.name} (slow)`, async (t) => {
    // With a secret, the handshake is checked in a later event than the one that has begun it.
    const secrets = ['a secret that is good enough for a test'];
    for (const options of [{}, { security: { mode: 'shared-secret' as const, secrets } }]) {
      const subject = { listen: '127.0.0.1:0', clock: systemClock, outboxBytesMax: 0 };
      const bench = transportBench({ ...subject, make: () => make(options) });
      t.after(() => bench.close());
      t.mock.method(PeerGate.prototype, 'checkHandshake', bug, { times: 1 });
      const events = (await bench.connectedPair('a', 'b')).flatMap((node) => node.events);
      assert.equal(events.filter(({ name }) => name === 'handler-failed').length, 1);
      await bench.close();
    }
  });
