// One lookup that fails, in any way, neither hides the answers of the others nor goes unreported.

import assert from 'node:assert/strict';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { type TestContext, test } from 'node:test';
import { until } from '../../../test/support/until.ts';
import type { ObservedEvent } from '../../ports/observer.ts';
import { virtualClock } from '../../testing/virtual-clock.ts';
import { systemClock } from '../../time/system-clock.ts';
import { type DnsDiscoveryOptions, dnsDiscovery } from '../dns.ts';
import { type Lookups, newLookups, type SearchOutcome } from './lookups.ts';

const types = { 1: 'A', 5: 'CNAME', 28: 'AAAA', 33: 'SRV' } as const;
const failures = { SERVFAIL: 2, NXDOMAIN: 3, NOTIMP: 4, REFUSED: 5, silence: undefined } as const;
type Failure = keyof typeof failures;
/** What the name server answers, by the type of the record. Absent: there is no such record. */
type Zone = Partial<Record<(typeof types)[keyof typeof types], Uint8Array | Failure>>;

const records = {
  A: Uint8Array.of(127, 0, 0, 1),
  AAAA: Uint8Array.of(...new Uint8Array(15), 1),
  SRV: Buffer.from('\0\0\0\0\0\x01\x04node\x05other\x04test\0', 'latin1'),
};
const endpoints = { A: '127.0.0.1:1', AAAA: '[::1]:1' };

function answerTo(question: Buffer, zone: Zone): Buffer | undefined {
  const end = question.indexOf(0, 12) + 5;
  const type = question.readUInt16BE(end - 4) as keyof typeof types;
  const record = zone[types[type]];
  const code = typeof record === 'string' ? failures[record] : 0;
  if (code === undefined) return undefined;
  const head = Buffer.from(question.subarray(0, end));
  head.writeUInt16BE(0x8580 | code, 2);
  head.writeUInt16BE(typeof record === 'object' ? 1 : 0, 6);
  head.writeUInt32BE(0, 8);
  if (typeof record !== 'object') return head;
  return Buffer.of(...head, 0xc0, 12, 0, type, 0, 1, 0, 0, 0, 0, 0, record.length, ...record);
}

async function watched(t: TestContext, zone: Zone, options: DnsDiscoveryOptions) {
  const server = createSocket('udp4').on('message', (question, from) => {
    const answer = answerTo(question, zone);
    if (answer !== undefined) server.send(answer, from.port, from.address);
  });
  await once(server.bind(0, '127.0.0.1'), 'listening');
  const servers = [`127.0.0.1:${server.address().port}`];
  const discovery = dnsDiscovery({ servers, pollMs: 100, timeoutMs: 300, ...options });
  t.after(() => discovery.close().then(() => void server.close()));
  const seen = { endpoints: [] as string[], events: [] as ObservedEvent[] };
  await discovery.open(
    (nodes) => {
      seen.endpoints = nodes.map(({ endpoint }) => endpoint);
    },
    {
      self: { nodeId: 'self', endpoint: '127.0.0.9:1', startId: 'one' },
      clock: systemClock,
      observer: (event) => void seen.events.push(event),
    },
  );
  return seen;
}

function hasWarned(events: readonly ObservedEvent[], about: string): boolean {
  return events.some(
    ({ level, name, fields }) =>
      level === 'warn' &&
      name === 'registry-entries-hidden' &&
      String(fields.reason).includes(about),
  );
}

for (const failure of Object.keys(failures) as Failure[]) {
  const mark = failure === 'silence' ? ' (slow)' : '';
  for (const [failing, working, query] of [
    ['AAAA', 'A', 'queryAaaa '],
    ['A', 'AAAA', 'queryA '],
  ] as const) {
    test(`${failure} for ${failing} records is reported, and hides no ${working} record${mark}`, async (t) => {
      const zone = { [failing]: failure, [working]: records[working] };
      const seen = await watched(t, zone, { name: 'nodes.test', port: 1 });
      await until(() => seen.endpoints.length > 0 && hasWarned(seen.events, query));
      assert.deepEqual(seen.endpoints, [endpoints[working]]);
    });
  }
  if (failure === 'NXDOMAIN') continue;
  test(`${failure} for the alias of a service is reported, and hides no SRV record${mark}`, async (t) => {
    const zone = { SRV: records.SRV, CNAME: failure };
    const seen = await watched(t, zone, { name: '_raft._tcp.nodes.test' });
    await until(() => seen.endpoints.length > 0 && hasWarned(seen.events, 'queryCname '));
    assert.deepEqual(seen.endpoints, ['node.other.test:1']);
  });
}

/** By name: its records, the code of its error, or no answer at all. */
type Answers = Readonly<Record<string, readonly string[] | string | undefined>>;

async function search(lookups: Lookups, answers: Answers): Promise<SearchOutcome<string>> {
  const clock = virtualClock();
  const limits = { clock, timeoutMs: 3_000, signal: new AbortController().signal };
  const searching = lookups.search(Object.keys(answers), limits, (name, ask) =>
    ask('A', name, () => {
      const answer = answers[name];
      if (answer === undefined) return new Promise<string[]>(() => {});
      if (typeof answer !== 'string') return Promise.resolve(answer);
      return Promise.reject(Object.assign(new Error(`${answer} ${name}`), { code: answer }));
    }),
  );
  await clock.run(limits.timeoutMs);
  return searching;
}

test('a search domain that fails is reported, and hides no later one', async () => {
  for (const first of ['EREFUSED', 'ESERVFAIL', undefined]) {
    const answers = { first, absent: 'ENOTFOUND', second: ['b'], third: ['c'] };
    const { found, problems } = await search(newLookups(), answers);
    assert.deepEqual(found, ['b']);
    assert.match(problems.join('|'), /^[^|]* first[^|]*$/);
  }
});

test('a name whose lookup fails does not give way to another one, until it no longer exists', async () => {
  const lookups = newLookups();
  assert.deepEqual((await search(lookups, { first: ['a'], second: ['b'] })).found, ['a']);
  for (const first of ['EREFUSED', undefined])
    assert.equal((await search(lookups, { first, second: ['b'] })).found, undefined);
  assert.deepEqual((await search(lookups, { first: 'ENOTFOUND', second: ['b'] })).found, ['b']);
});

test('a family whose lookup fails keeps its last addresses beside the new ones of the other', async () => {
  const lookups = newLookups();
  const limits = { clock: virtualClock(), timeoutMs: 3_000, signal: new AbortController().signal };
  const both = (four: string, six: () => Promise<string[]>) =>
    lookups.search(['name'], limits, async (name, ask) => [
      ...(await ask('A', name, () => Promise.resolve([four]))),
      ...(await ask('Aaaa', name, six)),
    ]);
  await both('old', () => Promise.resolve(['six']));
  for (let round = 0; round < 2; round++) {
    assert.deepEqual(await both('new', () => Promise.reject(new Error('refused'))), {
      found: ['new', 'six'],
      problems: ['refused'],
    });
  }
});
