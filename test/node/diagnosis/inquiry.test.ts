// The one call by which a node asks a peer for the sections of its report.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { decode, encode } from '../../../src/base/codec.ts';
import { askSections, diagnosisTopic } from '../../../src/node/api/diagnosis/inquiry.ts';
import { memberSections, noReplicas, sections } from '../../../src/node/api/diagnosis/sections.ts';
import { inquiryTimeoutMs } from '../../../src/node/peers/index.ts';
import { electionMs, type NodeCluster, nodeCluster } from '../../support/node-cluster.ts';

const layersOf = (cluster: NodeCluster, nodeId: string) =>
  cluster.seat(nodeId).layers ?? assert.fail('the node runs');

/** A cluster of two, with the calls of a for diagnosis: their sections, or else their topics. */
async function watched(t: TestContext) {
  const cluster = nodeCluster({ nodes: 2 });
  t.after(() => cluster[Symbol.asyncDispose]());
  await cluster.openAll();
  await cluster.run(10 * electionMs);
  const calls: string[] = [];
  cluster.network.dropWhen(({ from, frame }) => {
    for (const item of from === 'a' ? frame.items : []) {
      if (item.kind !== 'call' || item.topic === 'diagnosis.clock') continue;
      if (item.topic.startsWith('diagnosis.')) calls.push(item.topic);
      if (item.topic === 'diagnosis')
        calls.push(decode(diagnosisTopic.request, item.bytes).names.join());
    }
    return false;
  });
  const ask = () => cluster.drive(askSections(layersOf(cluster, 'a').api, 'b', memberSections));
  return { cluster, calls, ask };
}

const all = memberSections.join();

test('explain and overview ask a peer once about itself, and once for a page of replicas', async (t) => {
  const { cluster, calls } = await watched(t);
  assert.deepEqual((await cluster.drive(cluster.node('a').explain())).reportedBy, ['a', 'b']);
  assert.deepEqual(calls.splice(0), [all, 'replicas']);
  await cluster.drive(cluster.node('a').overview());
  assert.deepEqual(calls, [all, 'replicas']);
});

test('a peer leaves out a section that it does not know, and answers a repeated one once', async (t) => {
  const { cluster } = await watched(t);
  const names = ['later', 'founder', 'constructor', 'founder'];
  const answer = diagnosisTopic.answer(layersOf(cluster, 'b').api, { ...noReplicas, names }, 'a');
  assert.deepEqual(await answer, {
    given: [{ name: 'founder', bytes: encode(sections.founder.codec, false) }],
    deferred: [],
  });
});

test('a section that is unknown or malformed does not cost the others', async (t) => {
  const { cluster, ask } = await watched(t);
  const handler = layersOf(cluster, 'b').peers.topicHandlers.get('diagnosis') ?? assert.fail();
  const given = [
    { name: 'later', bytes: Uint8Array.of(1) },
    { name: 'node', bytes: Uint8Array.of(200) },
    { name: 'founder', bytes: Uint8Array.of(1) },
  ];
  t.mock.method(handler, 'answer', () => ({ given, deferred: ['later'] }));
  assert.deepEqual(await ask(), { founder: true });
});

test('a slow section is asked for alone, and does not make a slow peer seem silent', async (t) => {
  const { cluster, calls, ask } = await watched(t);
  const { peers, settings } = layersOf(cluster, 'b');
  t.mock.method(
    sections.stranded as Required<typeof sections.stranded>,
    'renew',
    () => new Promise(() => {}),
  );
  assert.deepEqual((await ask()).stranded, []);
  assert.deepEqual(calls, [all, 'stranded']);

  const handler = peers.topicHandlers.get('diagnosis') ?? assert.fail();
  const answer = handler.answer.bind(handler);
  t.mock.method(handler, 'answer', async (...given: Parameters<typeof answer>) => {
    await new Promise<void>((resolve) => settings.clock.setTimer(0.8 * inquiryTimeoutMs, resolve));
    return answer(...given);
  });
  const startMs = settings.clock.monotonicMs();
  const { node, stranded } = await ask();
  assert.deepEqual([node?.nodeId, stranded], ['b', undefined]);
  // In virtual time: the second call has only the rest of the first one's time.
  assert.ok(settings.clock.monotonicMs() - startMs < inquiryTimeoutMs + electionMs);
});

test('sections that do not fit into one frame together arrive one by one', async (t) => {
  const { cluster, calls, ask } = await watched(t);
  const peer = layersOf(cluster, 'b').peers.table.get('a') ?? assert.fail();
  Object.defineProperty(peer, 'frameBytesMax', { get: () => 100_000, set() {} });
  const long = 'x'.repeat(60_000);
  t.mock.method(sections.registry, 'of', () => long);
  t.mock.method(sections.runtime, 'of', () => long);
  const given = await ask();
  assert.deepEqual(Object.keys(given).sort(), memberSections.toSorted());
  assert.ok(given.registry === long && given.runtime === long);
  assert.deepEqual(calls, [all, 'runtime']);
});

test('a section that fails is logged, and does not cost the others', async (t) => {
  const { cluster, ask } = await watched(t);
  const error = new TypeError('a bug');
  t.mock.method(sections.incidents, 'of', () => {
    throw error;
  });
  const given = await ask();
  assert.deepEqual(
    memberSections.filter((name) => !(name in given)),
    ['incidents'],
  );
  const logged = cluster.seat('b').observed.filter(({ fields }) => fields.error === error);
  assert.equal(logged.length, 1);
});
