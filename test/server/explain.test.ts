// `kommander explain` and its routes, and the causes that only real connections show.

import assert from 'node:assert/strict';
import { globSync } from 'node:fs';
import { createServer as createHttp2Server } from 'node:http2';
import { createServer } from 'node:net';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { isNearlyFull } from '../../src/base/thresholds.ts';
import { writeCertificates } from '../../src/cli/certificates/certificates.ts';
import { lineageOf, pathOf, treeOf } from '../../src/cli/command.ts';
import { buildProgram } from '../../src/cli/program.ts';
import { explanationText } from '../../src/cli/text/explain.ts';
import { staticDiscovery } from '../../src/discovery/static.ts';
import type { ServerStart } from '../../src/http/group.ts';
import {
  type ClusterOverview,
  type Explanation,
  type Finding,
  type KommanderNode,
  type NodeOptions,
  openNode,
} from '../../src/index.ts';
import { findingCauses } from '../../src/node/shared/api/causes.ts';
import { openServerApi } from '../../src/server/api.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import { restTransport } from '../../src/transport/rest.ts';
import type { SecurityOptions } from '../../src/transport/security/security-options.ts';
import { socketTransport } from '../../src/transport/socket.ts';
import { memoryWal } from '../../src/wal/memory.ts';
import { testCertificates } from '../support/certificates.ts';
import { runCommand } from '../support/command-line.ts';
import { read, root } from '../support/pages.ts';
import { freePorts } from '../support/ports.ts';
import { singleServer } from '../support/real-nodes.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { expectWarnings } from '../support/warnings.ts';

const dayMs = 86_400_000;
const mib = 1_048_576;

type Open = (
  nodeId: string,
  security?: SecurityOptions,
  more?: Partial<NodeOptions>,
) => Promise<KommanderNode>;

/** Opens members of the cluster of a, b and c. c sends over REST. */
async function opener(t: TestContext): Promise<Open> {
  const [a = '', b = '', c = ''] = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
  const members: Record<string, string> = { a, b, c };
  return async (nodeId, security, more) => {
    const options = { backoffMsMax: 200, ...(security && { security }) };
    const transport = (nodeId === 'c' ? restTransport : socketTransport)(options);
    const listen = members[nodeId] ?? '';
    const node = await openNode({
      nodeId,
      listen,
      members,
      transport,
      discovery: staticDiscovery(members),
      wal: memoryWal(),
      tickMs: 10,
      electionTicks: 10,
      ...more,
    });
    t.after(() => node.close());
    return node;
  };
}

/** Waits until each node names this cause on c first, and blames no other peer. */
async function blamesC(nodes: readonly KommanderNode[], expected: Finding['cause']): Promise<void> {
  for (const node of nodes) {
    await until(`${node.nodeId} finds ${expected}`, async () => {
      const [first, ...others] = (await node.explain()).findings;
      const isAlone = others.every(({ nodeId }) => nodeId === node.nodeId);
      return first?.cause === expected && first.nodeId === 'c' && isAlone;
    });
  }
}

test('a process that is gone, another secret and another cluster are told apart, from both sides (slow)', async (t) => {
  const open = await opener(t);
  const secret = (letter: string): SecurityOptions => ({
    mode: 'shared-secret',
    secrets: [`${letter}3f9a1c07be52d846e0b7a9135cf2d68e`],
  });
  const a = await open('a', secret('x'));
  const c = await open('c', secret('y'));
  await until('a is refused', () => a.report().findings[0]?.cause === 'wrong-secret');
  assert.equal(a.report().findings[0]?.nodeId, undefined, 'of two nodes, neither is blamed');
  await open('b', secret('x'));
  await blamesC([a, c], 'wrong-secret');
  await c.close();
  await blamesC([a], 'node-down');
  await blamesC([a, await open('c', secret('x'), { partitions: 7 })], 'node-mismatched');
});

const badRequest = () =>
  createServer((socket) => {
    socket.on('error', () => {});
    socket.once('data', () => socket.end('HTTP/1.1 400 Bad Request\r\nconnection: close\r\n\r\n'));
  });
const badGateway = () => createHttp2Server((_, response) => response.writeHead(502).end());
for (const [what, createProxy, cause, advice] of [
  [
    'a proxy whose node is down',
    badGateway,
    'connection-dropped',
    /502.*check that the node runs/s,
  ],
  ['a proxy of HTTP/1.1', badRequest, 'node-mismatched', /not HTTP\/2.*pass TCP or gRPC/s],
] as const)
  test(`${what} is named as a possible cause, over gRPC and REST (slow)`, async (t) => {
    const open = await opener(t);
    const nodes = [await open('a'), await open('c')];
    const endpoint = nodes[0]?.report().connections.find(({ peer }) => peer === 'b')?.endpoint;
    const proxy = createProxy().listen(Number(endpoint?.split(':')[1]), '127.0.0.1');
    t.after(() => void proxy.close());
    for (const node of nodes)
      await until(`${node.nodeId} finds ${cause}`, () =>
        node
          .report()
          .findings.some(
            (each) => each.cause === cause && advice.test(`${each.evidence} ${each.nextStep}`),
          ),
      );
  });

test('an expired certificate, a foreign one and none are told apart, from both sides (slow)', async (t) => {
  expectWarnings(t, 'certificate-ends-soon', 'peer-refused');
  const open = await opener(t);
  const filesOf = await testCertificates(t, ['a', 'b']);
  const a = await open('a', { mode: 'mtls', ...filesOf('a') });
  await open('b', { mode: 'mtls', ...filesOf('b') });
  // No node starts with an expired certificate, so c begins at a time when it was valid.
  let behindMs = dayMs + 600_000;
  const clock = { ...systemClock, wallMs: () => systemClock.wallMs() - behindMs };
  const directory = path.dirname(filesOf('a').caFile);
  await writeCertificates({ directory, nodes: ['c'], hosts: [], days: 1, clock });
  behindMs = 1_200_000;
  const expired = await open('c', { mode: 'mtls', ...filesOf('c') }, { clock });
  assert.equal(expired.report().findings.at(-1)?.cause, 'certificate-expiring');
  behindMs = 0;
  await blamesC([a, expired], 'certificate-expired');
  await expired.close();
  const foreign = await open('c', { mode: 'mtls', ...(await testCertificates(t, ['c']))('c') });
  await blamesC([a, foreign], 'certificate-refused');
  await foreign.close();
  await blamesC([a, await open('c')], 'connection-dropped');
});

test('a disk is nearly full by its share or by its bytes, and a store that cannot tell does no harm', async (t) => {
  expectWarnings(t, 'adapter-failed');
  for (const [totalMib, leastMib] of [
    [64, 32],
    [1_024, 256],
    [10_000, 1_000],
    [1_000_000, 5_120],
  ] as const) {
    const verdicts = [-1, 0].map((more) =>
      isNearlyFull({ totalBytes: totalMib * mib, freeBytes: leastMib * mib + more }),
    );
    assert.deepEqual(verdicts, [true, false]);
  }
  const wal = { ...memoryWal(), space: () => ({ freeBytes: 200 * mib, totalBytes: 2_048 * mib }) };
  const node = await (await opener(t))('a', undefined, { wal });
  const { cause, evidence } = node.report().findings.at(-1) ?? {};
  assert.deepEqual([cause, evidence], ['disk-nearly-full', ['200 MiB of 2.0 GiB are free']]);
  wal.space = () => assert.fail('statfs fails');
  assert.equal(node.report().disk.space, undefined);
});

test('the command explains a cluster, a partition and a key, and refuses other parameters (slow)', async (t) => {
  const data = temporaryDirectory(t);
  const url = await singleServer(t, { wal: 'segment', data });
  const explain = (...rest: string[]) => runCommand(['explain', ...rest, '--url', url]);
  assert.match((await explain()).stdout, /5 of 5 partitions have a known leader/);
  assert.match((await explain('2')).stdout, /^Partition 2\n {2}leader {2}a leads in term 1/m);
  const put = await fetch(`${url}/v1/kv/${encodeURIComponent('a&b c+')}`, {
    method: 'PUT',
    body: '',
  });
  const { partition } = JSON.parse(
    (await explain('--for-key', 'a&b c+', '--output', 'json')).stdout,
  ) as Explanation;
  assert.equal(partition?.partitionId, ((await put.json()) as { partition: number }).partition);
  assert.match((await explain('9')).stderr, /UNKNOWN_PARTITION/);
  assert.match((await explain('--key', 'orders/17')).stderr, /did you mean --for-key/);
  assert.equal((await explain('1', '--for-key', 'k')).code, 2);
  assert.equal((await fetch(`${url}/v1/explain?partition=x`)).status, 400);
  const { nodes, partitions } = (await (
    await fetch(`${url}/v1/cluster`)
  ).json()) as ClusterOverview;
  assert.deepEqual(partitions.map(({ leader }) => leader).join(''), 'aaaaa');
  const { freeBytes = 0, totalBytes = 0 } = nodes[0]?.report?.disk.space ?? {};
  assert.ok(freeBytes > 0 && freeBytes < totalBytes);
  for (const accepted of ['br, gzip;q=0.5', 'gzip;q=0', 'identity']) {
    const response = await fetch(`${url}/v1/cluster`, { headers: { 'accept-encoding': accepted } });
    assert.equal(response.headers.has('content-encoding'), accepted.startsWith('br'));
    await response.json();
  }
});

test('a server without a node says what it waits for, and one that is gone points to the others', async () => {
  const start: ServerStart = { nodeId: 'd', waitReason: undefined, isRefused: false };
  const api = await openServerApi({ listen: '127.0.0.1:0', start });
  const url = `http://${api.endpoint}`;
  const causes: unknown[] = [];
  for (const change of [{}, { waitReason: 'no member has answered' }, { isRefused: true }]) {
    Object.assign(start, change);
    for (const route of ['explain', 'cluster'])
      causes.push(
        ((await (await fetch(`${url}/v1/${route}`)).json()) as Explanation).findings[0]?.cause,
      );
  }
  await api.close();
  assert.deepEqual(
    causes,
    ['node-starting', 'cluster-forming', 'directory-emptied'].flatMap((each) => [each, each]),
  );
  const { code, stderr } = await runCommand(['explain', '--url', url]);
  assert.equal(code, 1);
  assert.match(stderr, /Any other member/);
});

test('the text keeps commands on one line, and passes no control characters on', () => {
  const finding: Finding = {
    cause: 'node-down',
    severity: 'critical',
    summary: 'c is down',
    evidence: ['\u001b[2J'],
    nextStep: 'If it is gone: `kommander members remove c`.',
  };
  const text = explanationText({ nodeId: 'a', reportedBy: ['a'], findings: [finding] }, 40);
  assert.match(text, /^ {2}next {4}If it is gone:\n {10}`kommander members remove c`\.$/m);
  assert.ok(!text.includes('\u001b') && !text.includes('No problem'));
});

test('the reference lists every cause, in order', () => {
  const [, tables = ''] = read('docs/reference/metrics.md').split('### Outages');
  assert.deepEqual(
    [...tables.matchAll(/^\| `(.+?)`/gm)].map(([, cause]) => cause),
    findingCauses,
  );
});

test('every command that a finding names exists, with its flags', () => {
  const files = globSync(
    [
      'src/node/api/diagnosis/*.ts',
      'src/{base,node/shared}/wording.ts',
      'src/http/operators/startup-diagnosis.ts',
    ],
    { cwd: root },
  );
  const named = [
    ...files
      .map(read)
      .join('')
      .matchAll(/`(kommander(?: [a-z][a-z-]*)+)([^`]*)/g),
  ];
  assert.ok(named.length > 20);
  const commands = new Map(treeOf(buildProgram('')).map((each) => [pathOf(each), each]));
  const unknown = named.filter(([, name = '', rest = '']) => {
    const command = commands.get(name);
    const flags =
      command && lineageOf(command).flatMap(({ options }) => options.map(({ long }) => long));
    return flags === undefined || rest.match(/--[a-z-]+/g)?.some((flag) => !flags.includes(flag));
  });
  assert.deepEqual(
    unknown.map(([text]) => text),
    [],
  );
});
