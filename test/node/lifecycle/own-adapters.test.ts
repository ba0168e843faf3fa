// `openNode` without a data directory has the default logger and the checks of the other form, and
// its errors name what a newcomer has got wrong. The nodes use real ports of this machine.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { dynamicDiscovery } from '../../../src/discovery/dynamic.ts';
import { staticDiscovery } from '../../../src/discovery/static.ts';
import { formatTimestamp, type NodeOptions, openNode } from '../../../src/index.ts';
import { memoryNetwork } from '../../../src/transport/memory.ts';
import { isReachedByPeers } from '../../../src/transport/network.ts';
import { restTransport } from '../../../src/transport/rest.ts';
import type { SecurityOptions } from '../../../src/transport/security/security-options.ts';
import { memoryWal } from '../../../src/wal/memory.ts';
import { testCertificates } from '../../support/certificates.ts';
import { freePorts } from '../../support/ports.ts';
import { until } from '../../support/until.ts';

function loneOptions(): NodeOptions {
  const [nodeId, listen] = ['a', '127.0.0.1:1'];
  const discovery = staticDiscovery({ a: listen });
  return { nodeId, listen, discovery, wal: memoryWal(), transport: memoryNetwork().transport() };
}

for (const hasLogger of [false, true])
  test(`a listener that throws is logged ${hasLogger ? 'by the given logger alone' : 'on standard error'}`, async (t) => {
    const [printed, logged]: [string[], string[]] = [[], []];
    t.mock.method(console, 'error', (line: string) => printed.push(line));
    const output = t.mock.method(console, 'log', () => {});
    await using node = await openNode({
      ...loneOptions(),
      ...(hasLogger && { logger: ({ name }) => void logged.push(name) }),
      listeners: { entryReplicated: () => assert.fail('my mistake') },
    });
    await node.replicate(1, 'greeting', 'hello');
    assert.equal(logged.includes('listener-failed'), hasLogger);
    assert.match(
      printed.join(),
      hasLogger ? /^$/ : /^kommander a error listener-failed .*my mistake/,
    );
    assert.equal(output.mock.callCount(), 0);
  });

for (const [option, value, advice] of [
  ['secret', 'x'.repeat(40), /its own option security, such as .*shared-secret/],
  ['security', { mode: 'none' }, /its own option security/],
  ['authenticate', () => {}, /give it to the transport/],
] as const)
  test(`the option ${option} beside a transport is told where it belongs, unless it is undefined`, async () => {
    const refusal = { code: 'INVALID_OPTION', details: { option }, message: advice };
    await assert.rejects(openNode({ ...loneOptions(), [option]: value }), refusal);
    await (await openNode({ ...loneOptions(), [option]: undefined })).close();
  });

test('options may be inherited getters', async () => {
  class Options {
    readonly #partitions = 2;
    get partitions() {
      return this.#partitions;
    }
  }
  await using node = await openNode(Object.assign(new Options(), loneOptions()));
  assert.deepEqual(node.partitionIds(), [0, 1, 2]);
});

test('an inherited secret is not ignored beside the option data', async () => {
  const options = { ...loneOptions(), data: 'unused' };
  Object.setPrototypeOf(options, { secret: 'x'.repeat(40) });
  const opening = openNode(options).then((node) => node.close());
  await assert.rejects(opening, { code: 'INVALID_OPTION', details: { option: 'secret' } });
});

for (const [option, make] of [
  ['transport', () => memoryNetwork().transport()],
  ['transport', () => restTransport()],
  ['discovery', () => staticDiscovery({ a: '127.0.0.1:1' })],
  ['discovery', () => dynamicDiscovery()],
] as const)
  test(`a ${option} that was opened before is refused, and stays open for its node: ${String(make)}`, async (t) => {
    const adapter = make();
    const close = t.mock.method(adapter, 'close');
    const listen = `127.0.0.1:${(await freePorts(1))[0]}`;
    const open = () => openNode({ ...loneOptions(), listen, members: ['a'], [option]: adapter });
    const refusal = { code: 'INVALID_OPTION', details: { option }, message: /make a new/ };
    const node = await open();
    await assert.rejects(open(), refusal);
    assert.equal(close.mock.callCount(), 0);
    await node.close();
    await assert.rejects(open(), refusal);
  });

test('wrong arguments of the public helpers are no broken rules', () => {
  const refusal = { code: 'INVALID_ARGUMENT' };
  assert.throws(() => formatTimestamp(Number.NaN), refusal);
  assert.throws(() => isReachedByPeers(memoryNetwork().transport() as never), refusal);
});

type Own = { readonly security?: SecurityOptions; readonly partitions?: number };
const withSecret = (letter: string): Own => ({
  security: { mode: 'shared-secret', secrets: [letter.repeat(40)] },
});
const withOwnAuthority = async (t: TestContext, nodeId: string): Promise<Own> => ({
  security: { mode: 'mtls', ...(await testCertificates(t, [nodeId]))(nodeId) },
});

const mistakes: Record<string, [(t: TestContext) => Promise<Own[]>, RegExp]> = {
  secret: [async () => [withSecret('x'), withSecret('y')], /another secret/],
  CA: [
    async (t) => [await withOwnAuthority(t, 'a'), await withOwnAuthority(t, 'b')],
    /certificate/,
  ],
  mode: [async (t) => [{}, await withOwnAuthority(t, 'b')], /security|TLS/],
  'number of partitions': [async () => [{}, { partitions: 3 }], /with 3 partitions/],
};

async function pairOf(t: TestContext, wal = [memoryWal(), memoryWal()]) {
  const [a, b] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`) as [string, string];
  return async (at: number, { security, ...own }: Own = {}) => {
    const node = await openNode({
      ...(at === 0 ? { nodeId: 'a', listen: a } : { nodeId: 'b', listen: b }),
      ...{ members: { a, b }, wal: wal[at] ?? memoryWal(), tickMs: 10, logger() {}, ...own },
      transport: restTransport(security && { security }),
    });
    t.after(() => node.close());
    return node;
  };
}

/** Resolves once the call's error names a refusal, which takes an attempt to connect. */
function untilNamed(call: () => Promise<unknown>, cause: RegExp): Promise<unknown> {
  return until(async () => {
    const message = await call().then(() => '', String);
    return cause.test(message.split('no connection to "b"')[1] ?? '');
  });
}

for (const [mistake, [optionsOf, cause]] of Object.entries(mistakes))
  test(`the errors of a cluster that cannot form name a peer's other ${mistake} (slow)`, async (t) => {
    const open = await pairOf(t);
    const [ofA, ofB] = await optionsOf(t);
    await open(1, ofB);
    const a = await open(0, ofA);
    await untilNamed(() => a.waitForLeader(1, { timeoutMs: 50 }), cause);
    await untilNamed(() => a.waitForReady({ timeoutMs: 50 }), cause);
  });

test('a voter that returns with another secret is told from one that is down (slow)', async (t) => {
  const open = await pairOf(t);
  const [a, b] = await Promise.all([open(0, withSecret('x')), open(1, withSecret('x'))]);
  await a.waitForReady();
  await b.close();
  const write = () => a.replicate(1, 'put', 'x', { timeoutMs: 50 });
  await until(() =>
    write().then(
      () => false,
      (error: unknown) => String(error).endsWith('must run)'),
    ),
  );
  await open(1, withSecret('y'));
  // The peer's own words may have addresses, which a public command must not tell its caller.
  await untilNamed(write, /another secret or security mode\)$/);
});
