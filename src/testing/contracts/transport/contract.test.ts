// Runs the transport contract against every transport of this package, with each kind of security.
// The outboxes are small so that the rules about full ones are reached quickly.
// Alone: it awaits at the top level, so a shared process could end before its tests.

import { X509Certificate } from 'node:crypto';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { after, test } from 'node:test';
import { sized } from '../../../../test/support/test-size.ts';
import { writeCertificates } from '../../../cli/certificates/certificates.ts';
import { fingerprintOf } from '../../../net/tls/certificate-owner.ts';
import { systemClock } from '../../../time/system-clock.ts';
import { grpcTransport } from '../../../transport/grpc.ts';
import { memoryNetwork } from '../../../transport/memory.ts';
import { restTransport } from '../../../transport/rest.ts';
import type { SecurityOptions } from '../../../transport/security/security-options.ts';
import { socketTransport } from '../../../transport/socket.ts';
import { transportContract } from './contract.ts';

const outboxBytesMax = 4_194_304;
/**
 * A plain socket hands bytes to the operating system at once, whose buffers hold them beside the
 * outbox: 4 MiB on Linux, 16 MiB where it is tuned.
 */
const systemBytesMax = 20_971_520;

// One certificate that belongs to all nodes of the contract: a transport is made before it is known
// whose it is.
const directory = mkdtempSync(path.join(tmpdir(), 'kommander-contract-'));
after(() => rmSync(directory, { recursive: true }));
await writeCertificates({ directory, nodes: ['a'], hosts: ['b', 'c'] });
const own = {
  certificateFile: path.join(directory, 'a.pem'),
  keyFile: path.join(directory, 'a.key'),
};
const caFile = path.join(directory, 'ca.pem');
const pin = fingerprintOf(new X509Certificate(readFileSync(own.certificateFile)));
const secrets = ['0123456789abcdef0123456789abcdef'];

const securities: Readonly<Record<string, SecurityOptions | undefined>> = {
  'without security': undefined,
  'with TLS': { mode: 'tls', ...own, caFile },
  'with mutual TLS': { mode: 'mtls', ...own, caFile },
  'with pinned keys': { mode: 'mtls', ...own, pins: { a: pin, b: pin, c: pin } },
  'with a shared secret': { mode: 'shared-secret', secrets },
  'with a shared secret over TLS': { mode: 'shared-secret', secrets, tls: { ...own, caFile } },
};

const subjects = {
  'memory transport': async () => {
    const network = memoryNetwork({ outboxBytesMax });
    return { make: network.transport, listen: 'memory:0', clock: systemClock, outboxBytesMax };
  },
};

const networkTransports = {
  'socket transport': socketTransport,
  'grpc transport': grpcTransport,
  'rest transport': restTransport,
};

/**
 * Each rule runs without security and with this many kinds of it, in turn; the full size tries
 * every pair.
 */
const securitiesPerRule = sized(1, Object.keys(securities).length);

for (const [name, make] of Object.entries(networkTransports)) {
  for (const [at, [how, security]] of Object.entries(securities).entries()) {
    const options = { outboxBytesMax, backoffMsMin: 5, backoffMsMax: 20, seed: 1 };
    let ruleCount = 0;
    const isChosen = (): boolean => {
      ruleCount += 1;
      return (at + ruleCount) % (Object.keys(securities).length - 1) < securitiesPerRule;
    };
    transportContract(
      {
        test(rule, body) {
          if (security !== undefined && !isChosen()) return;
          // The system's buffers take a hundred thousand small frames before an outbox fills.
          const fillsSocket = make === socketTransport && rule === 'an outbox is bounded in frames';
          const mark = security === undefined && !fillsSocket ? '' : ' (slow)';
          test(`${name} ${how}: ${rule}${mark}`, body);
        },
      },
      async () => ({
        make: () => make({ ...options, ...(security && { security }) }),
        listen: '127.0.0.1:0',
        clock: systemClock,
        outboxBytesMax: outboxBytesMax + (make === socketTransport ? systemBytesMax : 0),
      }),
    );
  }
}

for (const [name, open] of Object.entries(subjects)) {
  transportContract({ test: (rule, body) => test(`${name}: ${rule}`, body) }, open);
}
