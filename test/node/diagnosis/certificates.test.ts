// Certificates that will not work are findings, and metrics, while the old connections still hold.
// Slow: the nodes look at their files and at each other in real time.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { connect } from 'node:tls';
import { type Finding, type KommanderNode, openNode } from '../../../src/index.ts';
import {
  authority,
  dayMs,
  install,
  keyOf,
  pemOf,
  type Signed,
  signed,
  type Wishes,
} from '../../support/authorities.ts';
import { freePorts } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { until } from '../../support/until.ts';

const [old, next] = [await authority('old'), await authority('next')];

function filesIn(directory: string, name: string) {
  return {
    certificateFile: join(directory, `${name}.pem`),
    keyFile: join(directory, `${name}.key`),
    caFile: join(directory, `${name}-ca.pem`),
  };
}

const isAbout = ({ cause }: Finding): boolean => cause.startsWith('certificate-');

/** Resolves with the findings once they have these causes and nodes. */
async function found(node: KommanderNode, ...expected: string[]): Promise<Finding[]> {
  let findings: Finding[] = [];
  await until(async () => {
    findings = (await node.explain()).findings.filter(isAbout);
    const seen = findings.map(({ cause, nodeId }) => `${cause} ${nodeId}`).sort();
    return seen.join() === expected.join();
  }, 200);
  return findings;
}

async function twoNodes(t: TestContext) {
  const directory = temporaryDirectory(t);
  const ports = await freePorts(2);
  const members = { a: `127.0.0.1:${ports[0]}`, b: `127.0.0.1:${ports[1]}` };
  const logged: string[] = [];
  const open = async (nodeId: string): Promise<KommanderNode> => {
    const files = filesIn(directory, nodeId);
    install(files, await signed(nodeId, { by: old }));
    writeFileSync(files.caFile, pemOf(old));
    const node = await openNode({
      nodeId,
      members,
      data: join(directory, nodeId),
      security: { mode: 'mtls', ...files },
      logger: ({ name }) => void logged.push(`${name} ${nodeId}`),
    });
    t.after(() => node.close());
    return node;
  };
  const [a, b] = await Promise.all([open('a'), open('b')]);
  await a.waitForLeader(0, { timeoutMs: 60_000 });
  async function change(nodeId: string, write: (files: ReturnType<typeof filesIn>) => void) {
    const from = logged.length;
    write(filesIn(directory, nodeId));
    await until(() => logged.includes(`certificate-read ${nodeId}`, from), 50);
  }
  return {
    a,
    b,
    logged,
    trust: (nodeId: string, ...all: Signed[]) =>
      change(nodeId, ({ caFile }) => writeFileSync(caFile, pemOf(...all))),
    async renew(this: void, nodeId: string, by: Signed, wishes: Wishes = {}): Promise<void> {
      const own = await signed(nodeId, { by, ...wishes });
      await change(nodeId, (files) => install(files, own));
    },
  };
}

function pointsOf(node: KommanderNode, name: string) {
  return node.metrics().find((metric) => metric.name === name)?.points ?? [];
}

test('a peer that does not trust the new CA yet, or the old one any more, is found', async (t) => {
  const { a, b, trust, renew } = await twoNodes(t);
  await trust('b', old, next);
  await renew('b', next);
  const [early] = await found(b, 'certificate-unusable b');
  assert.match(String(early?.evidence), /^a would refuse it: .* no CA in .*a-ca\.pem/);
  assert.match(String(early?.nextStep), /add its CA to every node's caFile/);
  assert.match(JSON.stringify(pointsOf(a, 'kommander.findings')), /certificate-unusable/);
  await trust('a', old, next);
  await found(b);
  await trust('b', next);
  const [dropped] = await found(a, 'certificate-unusable a');
  assert.match(String(dropped?.evidence), /^b would refuse it/);
  await renew('a', next);
  await found(a);
  assert.doesNotMatch(JSON.stringify(pointsOf(a, 'kommander.findings')), /certificate/);
});

test('a change of the CA by the manual raises no alarm', async (t) => {
  const { a, logged, trust, renew } = await twoNodes(t);
  for (const step of [
    (nodeId: string) => trust(nodeId, old, next),
    (nodeId: string) => renew(nodeId, next),
    (nodeId: string) => trust(nodeId, next),
  ]) {
    await Promise.all(['a', 'b'].map(step));
    assert.deepEqual((await a.explain()).findings.filter(isAbout), []);
  }
  assert.doesNotMatch(logged.join(), /certificate-(unusable|not-read|ends-soon)/);
});

for (const worker of [false, true])
  test(`the certificates of both ports are watched up to their CA (worker: ${worker})`, async (t) => {
    const directory = temporaryDirectory(t);
    const [files, port] = [filesIn(directory, 'a'), filesIn(directory, 'port')];
    const short = await authority('short', { days: 3 });
    install(files, await signed('a', { by: short }));
    writeFileSync(files.caFile, pemOf(short, old));
    install(port, await signed('port', { by: old, days: 100 }));
    const { certificateFile, keyFile } = port;
    await using node = await openNode({
      nodeId: 'a',
      members: { a: `127.0.0.1:${(await freePorts(1))[0]}` },
      data: join(directory, 'data'),
      security: { mode: 'mtls', ...files },
      http: { listen: '127.0.0.1:0', tls: { certificateFile, keyFile } },
      logger: () => {},
      worker,
    });
    const [expiring] = await found(node, 'certificate-expiring a');
    assert.match(String(expiring?.summary), /^the CA of node a expires in/);
    assert.match(String(expiring?.nextStep), /^Add a new CA/);
    const restDays = ['expiry', 'http_expiry'].map((name) => {
      const [point] = pointsOf(node, `kommander.certificate.${name}_timestamp`);
      return Math.round((Number(point?.value) * 1_000 - Date.now()) / dayMs);
    });
    assert.deepEqual(restDays, [3, 100]);
    install(files, await signed('a', { by: old }));
    install(port, await signed('port', { by: next, days: -1 }));
    const [expired, untrusted] = await found(
      node,
      ...Array<string>(2).fill('certificate-unusable a'),
    );
    assert.match(String(expired?.summary), /of the HTTP port of node a has expired/);
    assert.equal(expired?.severity, 'critical');
    assert.match(String(untrusted?.evidence), /port\.pem no longer leads to .*a-ca\.pem/);
    install(port, await signed('port', { by: old }));
    await found(node);
  });

test('a client whose CA is dropped is found at either port while it is connected', async (t) => {
  const directory = temporaryDirectory(t);
  const files = filesIn(directory, 'a');
  install(files, await signed('a', { by: next }));
  writeFileSync(files.caFile, pemOf(old, next));
  let readCount = 0;
  const [ownPort = 0] = await freePorts(1);
  await using node = await openNode({
    nodeId: 'a',
    members: { a: `127.0.0.1:${ownPort}` },
    data: join(directory, 'data'),
    security: { mode: 'mtls', ...files },
    http: { listen: '127.0.0.1:0', tls: { mode: 'mtls', ...files } },
    logger({ name }) {
      if (name === 'certificate-read') readCount += 1;
    },
  });
  async function trust(...all: Signed[]): Promise<void> {
    readCount = 0;
    writeFileSync(files.caFile, pemOf(...all));
    await until(() => readCount === 2, 50);
  }
  const link = await authority('link', { by: old });
  const client = await signed('job', { by: link, use: 'client', dnsNames: [] });
  const credentials = { cert: pemOf(client, link), key: keyOf(client), ca: pemOf(next) };
  for (const [port, path, owner] of [
    [ownPort, '/v1/raft/members', /with node a/],
    [Number(new URL(String(node.http?.url)).port), '/healthz', /with the HTTP port/],
  ] as const) {
    const socket = connect({ host: '127.0.0.1', port, ...credentials });
    t.after(() => socket.destroy());
    const ask = () => socket.write(`GET ${path} HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n`);
    ask();
    assert.match(String(await once(socket, 'data')), /^HTTP\/1.1 200/);
    // An idle connection would be closed.
    const timer = setInterval(ask, 200);
    t.after(() => clearInterval(timer));
    await trust(next);
    const [finding] = await found(node, 'certificate-unusable a');
    assert.match(String(finding?.summary), owner);
    assert.match(String(finding?.evidence), /open connection .* CN=job leads to no CA/);
    clearInterval(timer);
    socket.destroy();
    await found(node);
    await trust(old, next);
  }
});

test('a certificate is said to expire only when its renewal is overdue', async (t) => {
  const { a, logged, trust, renew } = await twoNodes(t);
  const ofDay = await authority('of a day', { fromDays: -0.85, days: 0.15 });
  const ending = await authority('ending', { fromDays: -3_000, days: 13 });
  await Promise.all(['a', 'b'].map((nodeId) => trust(nodeId, old, ofDay, ending)));
  await renew('b', ofDay, { fromDays: -0.02, days: 0.02 });
  assert.deepEqual((await a.explain()).findings.filter(isAbout), []);
  assert.doesNotMatch(logged.join(), /certificate-ends-soon/);
  await renew('b', old, { fromDays: -0.9, days: 0.1 });
  await found(a, 'certificate-expiring b');
  // A fresh certificate ends before its CA, and must not hide that.
  await renew('b', ending, { fromDays: 0, days: 1 });
  const findings = await found(a, 'certificate-expiring a', 'certificate-expiring b');
  assert.match(String(findings.at(-1)?.summary), /^the CA of node b/);
});
