// One node, and clients that others have written: curl, buf, grpc-js and connect-node, each in
// cleartext, over TLS and over mutual TLS at an IPv6 address, with HTTP/1.1 and HTTP/2 as far as
// they speak it. All of them ask who the members are.
// Slow: each client is a process.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { promisify } from 'node:util';
import { createClient, type Transport } from '@connectrpc/connect';
import {
  createConnectTransport,
  createGrpcTransport,
  createGrpcWebTransport,
} from '@connectrpc/connect-node';
import { credentials } from '@grpc/grpc-js';
import { dynamicDiscovery } from '../../src/discovery/dynamic.ts';
import { Node } from '../../src/transport/generated/kommander/v1/client_pb.ts';
import type { SecurityOptions } from '../../src/transport/security/security-options.ts';
import { socketTransport } from '../../src/transport/socket.ts';
import { memoryWal } from '../../src/wal/memory.ts';
import { openNode } from '../../src/whole-node/node.ts';
import { type CertificatesOf, testCertificates } from '../support/certificates.ts';
import { plainClient } from '../support/grpc-client.ts';
import { hasIpv6 } from '../support/ports.ts';
import { skipWithout } from '../support/registry-servers.ts';
import { sized } from '../support/test-size.ts';

const root = path.join(import.meta.dirname, '../..');
const run = promisify(execFile);

type Mode = 'insecure' | 'tls' | 'mtls';

interface OpenNode {
  readonly endpoint: string;
  readonly url: string;
  /** What a client needs; undefined in cleartext. */
  readonly files:
    | { readonly ca: string; readonly certificate?: string; readonly key?: string }
    | undefined;
}

/** A node that leads its partitions. */
async function open(t: TestContext, mode: Mode): Promise<OpenNode> {
  const isEncrypted = mode !== 'insecure';
  const filesOf = isEncrypted
    ? await testCertificates(t, ['a'], ['127.0.0.1', '::1', 'localhost'])
    : undefined;
  const node = await openNode({
    nodeId: 'a',
    listen: mode === 'mtls' && hasIpv6 ? '[::1]:0' : '127.0.0.1:0',
    members: ['a'],
    discovery: dynamicDiscovery(),
    wal: memoryWal(),
    transport: socketTransport({ security: securityOf(mode, filesOf) }),
  });
  t.after(() => node.close());
  await node.waitForLeader(1);
  const { endpoint } = node.status();
  const url = `${isEncrypted ? 'https' : 'http'}://${endpoint}`;
  if (filesOf === undefined) return { endpoint, url, files: undefined };
  const { caFile: ca, certificateFile: certificate, keyFile: key } = filesOf('client');
  return { endpoint, url, files: mode === 'mtls' ? { ca, certificate, key } : { ca } };
}

function securityOf(mode: Mode, filesOf: CertificatesOf | undefined): SecurityOptions {
  return mode === 'insecure' || filesOf === undefined
    ? { mode: 'insecure' }
    : { mode, ...filesOf('a') };
}

/** As curl and buf name them. */
function certificateFlags({ files }: OpenNode): readonly string[] {
  if (files === undefined) return [];
  const { ca, certificate, key } = files;
  const own = certificate === undefined ? [] : ['--cert', certificate, '--key', key ?? ''];
  return ['--cacert', ca, ...own];
}

const modes: readonly Mode[] = sized(['insecure', 'mtls'], ['insecure', 'tls', 'mtls']);

for (const mode of modes) {
  test(`curl reads the plain routes, however it speaks HTTP: ${mode}`, {
    skip: skipWithout('curl'),
  }, async (t) => {
    const node = await open(t, mode);
    const versions: string[] = [];
    for (const flags of [[], ['--http1.1'], ['--http2'], ['--http2-prior-knowledge']]) {
      for (const [route, expected] of Object.entries({
        members: /"nodeId":"a"/,
        'leader/1': /"nodeId":"a"/,
        status: /"state":"running"/,
      })) {
        const asked = [...certificateFlags(node), ...flags, `${node.url}/v1/raft/${route}`];
        const { stdout } = await run('curl', ['-sSgf', '-w', '%{http_version}', ...asked]);
        assert.match(stdout, expected, asked.join(' '));
        if (route === 'status') versions.push(stdout.slice(stdout.lastIndexOf('\n') + 1));
      }
    }
    // Without TLS curl only asks whether HTTP/2 is spoken, and goes on in HTTP/1.1.
    assert.deepEqual(
      versions,
      mode === 'insecure' ? ['1.1', '1.1', '1.1', '2'] : ['2', '1.1', '2', '2'],
    );
  });

  test(`buf calls by reflection over gRPC, gRPC-web and Connect: ${mode}`, async (t) => {
    const node = await open(t, mode);
    const buf = path.join(root, 'node_modules', '.bin', 'buf');
    for (const protocol of ['grpc', 'grpcweb', 'connect']) {
      const flags = ['curl', '--protocol', protocol, ...certificateFlags(node)];
      const { stdout } = await run(buf, [...flags, `${node.url}/kommander.v1.Node/Members`]);
      assert.match(stdout, /"nodeId": "a"/, protocol);
    }
  });

  test(`grpc-js calls a node: ${mode}`, async (t) => {
    const { endpoint, files } = await open(t, mode);
    const read = (file: string | undefined): Buffer | null =>
      file === undefined ? null : readFileSync(file);
    const shown =
      files && credentials.createSsl(read(files.ca), read(files.key), read(files.certificate));
    // grpc-js would send an IPv6 address as the server's name, which Node.js refuses.
    const named = endpoint.startsWith('[') ? { 'grpc.ssl_target_name_override': 'localhost' } : {};
    const proto = 'kommander/v1/client.proto';
    using client = plainClient(endpoint, 'kommander.v1.Node', proto, shown, named);
    const { members } = await client.call('Members');
    assert.equal((members as { node_id: string }[])[0]?.node_id, 'a');
  });

  test(`connect-node calls a node over HTTP/1.1 and HTTP/2: ${mode}`, async (t) => {
    const { url: baseUrl, files } = await open(t, mode);
    const nodeOptions = {
      ...(files && { ca: readFileSync(files.ca) }),
      ...(files?.certificate && { cert: readFileSync(files.certificate) }),
      ...(files?.key && { key: readFileSync(files.key) }),
    };
    const transports: readonly Transport[] = [
      createGrpcTransport({ baseUrl, nodeOptions }),
      createGrpcWebTransport({ baseUrl, nodeOptions, httpVersion: '1.1' }),
      createGrpcWebTransport({ baseUrl, nodeOptions, httpVersion: '2' }),
      createConnectTransport({ baseUrl, nodeOptions, httpVersion: '1.1' }),
      createConnectTransport({ baseUrl, nodeOptions, httpVersion: '2' }),
    ];
    for (const transport of transports) {
      const { members } = await createClient(Node, transport).members({});
      assert.equal(members[0]?.nodeId, 'a');
    }
  });
}
