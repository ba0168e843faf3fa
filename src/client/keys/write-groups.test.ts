// Which writes share a session, and when they go on alone, against scripted servers.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { driveUntil } from '../../../test/support/busy-loops.ts';
import {
  broken,
  type Sent,
  type Step,
  scripted,
  virtualTime,
} from '../../../test/support/scripted-client.ts';
import { hashEnd } from '../../cluster/hash-ranges.ts';
import type { ClientOptions, WriteOptions } from '../api.ts';
import { unbatchedMs } from '../core/servers.ts';
import { groupCharsMax, groupRefusalsMax } from '../core/write-groups.ts';
import { batchLimits, type Group, type Operation } from '../protocol/batch.ts';

const operationsOf = ({ init }: Sent): (Operation | Group)[] =>
  init.method === 'POST'
    ? (JSON.parse(Buffer.from(init.body as Uint8Array).toString()) as Group[])
    : [];
const leaders = [{ leader: 'a', range: `key 0 ${hashEnd}`, rangeVersion: 3 }];

/** Answers each group with `ofGroup`, or else as a node that has written it. */
function answering(ofGroup?: object): Step {
  return (sent) => {
    if (sent.init.method !== 'POST') return new Response('{"index":2}');
    const outcomes = operationsOf(sent).map((each, at) => {
      if (each.op !== 'group') return { at, index: 2 };
      return { at, ...(ofGroup ?? { timestamp: 9, results: each.writes.map((_, n) => 10 + n) }) };
    });
    return new Response(`${JSON.stringify({ node: sent.server, leaders, outcomes })}\n`);
  };
}
const refusing = (code: string, details = {}): Step =>
  answering({ error: { code, message: code, details, mayHaveCommitted: false } });

/** A client that has learnt the range. */
async function informed(t: TestContext, steps: Step[], options: Partial<ClientOptions> = {}) {
  const drive = virtualTime(t);
  const { client, sent } = scripted([answering(), ...steps], { batch: true, ...options });
  await drive(Promise.all([client.put('k', ''), client.put('k', '')]));
  let seenCount = sent.length;
  const take = (): Sent[] => {
    const fresh = sent.slice(seenCount);
    seenCount = sent.length;
    return fresh;
  };
  return {
    take,
    drive,
    /** The first write is alone, because no other is under way when it begins. */
    puts: (each: readonly WriteOptions[], value = '') =>
      Promise.allSettled([{}, ...each].map((given) => client.put('k', value, given))),
    /** For each request, the size of each group, and a dot for each other write. */
    shapes: () =>
      take()
        .map((each) =>
          operationsOf(each).map((one) => (one.op === 'group' ? one.writes.length : '.')),
        )
        .map((parts) => parts.join(',') || '.')
        .join(' '),
  };
}

test('writes share a session within the limits of a group, and never a signal, token or time limit', async (t) => {
  let count = 0;
  let token = (): string => 'x';
  const { puts, shapes } = await informed(t, [answering()], { token: () => token() });
  const [, first, second] = await puts([{}, {}]);
  assert.deepEqual(
    [first, second].map(
      (each) => each?.status === 'fulfilled' && [each.value.index, each.value.timestamp],
    ),
    [
      [10, 8],
      [11, 9],
    ],
  );
  assert.equal(shapes(), '.,2');
  const { signal } = new AbortController();
  const brief = { signal, timeoutMs: 999 };
  await puts([{}, {}, { signal }, { signal }, brief, brief, { idempotencyKey: 'own' }]);
  assert.equal(shapes(), '.,.,2,2,2');
  await puts(Array(batchLimits.operationsMax + 2).fill({}));
  assert.equal(shapes(), `. ${batchLimits.operationsMax} 2`);
  await puts(Array(17).fill({}), 'x'.repeat(groupCharsMax / 16));
  assert.equal(shapes(), '.,15,2');
  token = () => (count++ < 3 ? 'x' : 'y');
  await puts([{}, {}, {}, {}]);
  assert.equal(shapes(), '.,2 2');
});

test('a group takes writes for as long as its batch waits for the one before', async (t) => {
  const { promise: answered, resolve: answer } = Promise.withResolvers<void>();
  const slow: Step = (sent) => answered.then(() => answering()(sent));
  const { puts, shapes } = await informed(t, [slow, answering()]);
  const rounds = [];
  for (let round = 0; round < 3; round++) {
    rounds.push(puts([{}, {}]));
    for (const _ of [1, 2, 3]) await nextTurn();
  }
  answer();
  await Promise.all(rounds);
  assert.equal(shapes(), '.,2 6');
});

test('the writes of a group that has had no effect go on alone', async (t) => {
  const steps = [
    answering({ moved: true }),
    answering(),
    refusing('TOO_MANY_SESSIONS'),
    answering(),
  ];
  const { puts, shapes } = await informed(t, steps);
  for (const _ of ['moved', 'refused']) {
    assert.ok((await puts([{}, {}])).every(({ status }) => status === 'fulfilled'));
    assert.equal(shapes(), '.,2 .,.');
  }
});

test('a group that may have had an effect is repeated as it is, also past a node without groups', async (t) => {
  const byServer: Readonly<Record<string, Step>> = {
    a: broken('ECONNRESET'),
    b: refusing('INVALID_ARGUMENT', { argument: 'op' }),
  };
  const { puts, take } = await informed(t, [
    (sent) => (byServer[sent.server] ?? answering())(sent),
  ]);
  assert.ok((await puts([{}, {}])).every(({ status }) => status === 'fulfilled'));
  const groups = take()
    .flatMap(operationsOf)
    .filter(({ op }) => op === 'group');
  assert.deepEqual(
    groups.map((each) => ({ ...each, ageMs: 0 })),
    Array(3).fill(groups[0]),
  );
});

test('a group with an unknown outcome fails all its writes, and none goes on alone', async (t) => {
  const { puts, take, drive } = await informed(t, [broken('ECONNRESET')]);
  for (const each of await drive(puts([{}, {}])))
    assert.match(each.status === 'rejected' ? String(each.reason) : '', /may have committed/);
  const alone = take()
    .flatMap(operationsOf)
    .filter(({ op }) => op === 'put');
  assert.equal(new Set(alone.map(({ idempotencyKey }) => idempotencyKey)).size, 1);
});

test('a cluster that refuses all groups gets none for a while', async (t) => {
  const { puts, shapes } = await informed(t, [refusing('UPGRADE_NEEDED'), answering()]);
  await puts([{}, {}]);
  await puts([{}, {}]);
  t.mock.timers.tick(unbatchedMs);
  await puts([{}, {}]);
  assert.equal(shapes(), '.,2 .,. .,.,. .,2');
});

/** Lets time pass in small steps, so that no attempt times out before its answer is read. */
function stepped<Result>(t: TestContext, call: Promise<Result>): Promise<Result> {
  return driveUntil(call, () => nextTurn().then(() => t.mock.timers.tick(5)));
}

for (const code of [
  'SERVER_STARTING',
  'QUEUE_FULL',
  'NODE_CLOSED',
  'MEMORY_FULL',
  'PARTITION_MOVED',
  'PERMISSION_DENIED',
])
  test(`a group keeps its key after ${code} from one node, since another may have run a copy`, async (t) => {
    const { puts, take } = await informed(t, [refusing(code), answering()]);
    assert.ok((await stepped(t, puts([{}, {}]))).every(({ status }) => status === 'fulfilled'));
    const groups = take()
      .flatMap(operationsOf)
      .filter(({ op }) => op === 'group');
    assert.deepEqual(groups, [groups[0], groups[0]]);
  });

test('a group that is refused again and again for one of its writes is dissolved', async (t) => {
  const { puts, shapes } = await informed(t, [refusing('PERMISSION_DENIED')]);
  assert.ok((await stepped(t, puts([{}, {}]))).every(({ status }) => status === 'fulfilled'));
  assert.equal(shapes(), `.,${'2 '.repeat(groupRefusalsMax)}.,.`);
});

for (const [refusal, code] of [
  ['SERVER_CLOSING', 'SERVER_CLOSING'],
  ['IDEMPOTENCY_KEY_REUSED', 'OUTCOME_UNKNOWN'],
] as const)
  test(`a group that only ever gets ${refusal} fails with ${code}, and no write goes on alone`, async (t) => {
    const { puts } = await informed(t, [refusing(refusal)]);
    const [, ...grouped] = await stepped(t, puts([{}, {}]));
    const codes = grouped.map(
      (each) => each.status === 'rejected' && (each.reason as { code: string }).code,
    );
    assert.deepEqual(codes, [code, code]);
  });
