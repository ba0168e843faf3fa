// What the dashboard says when nodes fail: how near writes are to stopping, and the recent events.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type ClusterEvent, eventsMax, withEvents } from '../../src/dashboard/events.ts';
import { historyMsMax, ticksOf } from '../../src/dashboard/history.ts';
import { verdictOf } from '../../src/dashboard/verdict.ts';
import type { ClusterOverview } from '../../src/index.ts';

interface Sketch {
  /** The voters of partitions 1 … n, the leader first; after a slash, the former voters. */
  readonly voters: readonly string[];
  readonly down?: string;
  readonly findings?: readonly object[];
  readonly uptimeMs?: number;
}

/** A letter is a node. Each of `findings` names partition 1. */
function overview(nodeIds: string, sketch: Sketch): ClusterOverview {
  const { voters, down = '', findings = [], uptimeMs = 100_000 } = sketch;
  const cluster: object = {
    nodeId: 'a',
    nodes: nodeIds
      .split('')
      .map((nodeId) =>
        down.includes(nodeId)
          ? { nodeId, absence: 'not-connected', silentMs: 5_000 }
          : { nodeId, report: { uptimeMs }, silentMs: 0 },
      ),
    partitions: [nodeIds, ...voters].map((each, partitionId) => {
      const [present, former] = each.split('/').map((ids) => ids.split(''));
      const findingIndexes = partitionId === 1 ? [...findings.keys()] : [];
      return {
        partitionId,
        leader: each[0],
        voters: present,
        votersOutgoing: former,
        findingIndexes,
      };
    }),
    findings: [
      ...findings.map((each) => ({
        summary: 'it is so',
        severity: 'critical',
        partitionIds: [1],
        ...each,
      })),
      ...down.split('').map((nodeId) => {
        const summary = `node ${nodeId} is down: it is`;
        return { cause: 'node-down', severity: 'critical', nodeId, summary };
      }),
    ],
  };
  return cluster as ClusterOverview;
}

function verdict(nodeIds: string, sketch: Sketch): string {
  const { tone, headline } = verdictOf({
    cluster: overview(nodeIds, sketch),
    answeredMs: 0,
    nowMs: 0,
  });
  return `${tone}: ${headline}`;
}

test('with nodes down, the first line counts the failures that the weakest partition can take', () => {
  const stopped = { cause: 'replica-stopped', nodeId: 'b' };
  for (const [nodeIds, sketch, text] of [
    ['abc', { voters: ['abc'], down: 'c' }, 'one more failure stops them'],
    ['abcd', { voters: ['abcd'], down: 'd' }, 'one more failure stops them'],
    ['abcde', { voters: ['abcde'], down: 'e' }, 'two more failures stop them'],
    ['abcde', { voters: ['abcde'], down: 'de' }, 'one more failure stops them'],
    ['abcd', { voters: ['abc'], down: 'd' }, 'two more failures stop them'],
    [
      'abcde',
      { voters: ['abcde/abe'], down: 'e' },
      'one more failure can stop them in some partitions',
    ],
    [
      'abcde',
      { voters: ['abc', 'cde', 'bcd'], down: 'e' },
      'one more failure can stop them in 1 of 3 partitions',
    ],
    [
      'abcde',
      { voters: ['abe', 'cde'], down: 'e' },
      'one more failure can stop them in some partitions',
    ],
    [
      'abc',
      { voters: ['abc', 'abc'], findings: [stopped] },
      'one more failure can stop them in 1 of 2 partitions',
    ],
  ] as const)
    assert.equal(verdict(nodeIds, sketch), `warning: Writes work; ${text}`, JSON.stringify(sketch));
});

test('the first line does not say that writes work if any may not', () => {
  for (const sketch of [
    { voters: ['abc', 'ade'], down: 'de' },
    { voters: ['eab'], down: 'e' },
    { voters: ['abc/ade'], down: 'de' },
    { voters: ['abe'], down: 'e', findings: [{ cause: 'replica-stopped', nodeId: 'b' }] },
    { voters: ['abc'], down: 'e', findings: [{ cause: 'memory-full', nodeId: 'b' }] },
    { voters: ['abc'], down: 'e', findings: [{ cause: 'writes-waiting', severity: 'warning' }] },
  ])
    assert.match(verdict('abcde', sketch), /^critical: (?!Writes)/, JSON.stringify(sketch));
  const findings = [{ cause: 'quorum-lost', partitionCount: 1 }];
  assert.equal(
    verdict('abcde', { voters: ['ade', 'abc'], down: 'de', findings }),
    'critical: The quorum is lost in 1 of 3 partitions',
  );
});

/** The events of answers that come a second apart, the oldest first. */
function eventsOf(answers: readonly ClusterOverview[]): string[] {
  let events: readonly ClusterEvent[] = [];
  for (const [at, cluster] of answers.entries()) {
    const atMs = 1_000 * at;
    events = withEvents(events, {
      atMs,
      beforeMs: atMs - 1_000,
      previousReports: answers[at - 1],
      cluster,
    });
  }
  return events.map(({ atMs, text }) => `${atMs / 1_000} ${text}`).reverse();
}

test('a page that is opened after a failure knows when it began', () => {
  assert.deepEqual(eventsOf([overview('ab', { voters: [], down: 'b' })]), [
    '-100 Node a started',
    '-5 Contact with node b ended',
  ]);
});

test('each change is one event, and a run of changes to partitions is one too', () => {
  const back = overview('abc', { voters: ['abc', 'abc'] });
  const restarted = overview('c', { voters: [], uptimeMs: 500 }).nodes;
  const events = eventsOf([
    overview('abc', { voters: ['cab', 'cab'] }),
    overview('abc', { voters: ['abc', 'cab'], down: 'c' }),
    overview('abc', { voters: ['abc', 'abc'], down: 'c' }),
    { ...back, nodes: [...back.nodes.slice(0, 2), ...restarted] },
    overview('abd', { voters: ['abc', 'abc', 'abd'] }),
  ]);
  assert.deepEqual(events.slice(3), [
    '1 Node c is down',
    '2 Node a became the leader of partitions 1–2',
    '2.5 Node c started',
    '3 Over: node c is down',
    '4 Node d joined the cluster',
    '4 Node c left the cluster',
    '4 Added partition 3',
    '4 The voters changed in partition 0',
  ]);
});

test('the number of events is bounded', () => {
  const answers = Array.from({ length: 2 * eventsMax }, (_, at) =>
    overview('abc', { voters: [], down: at % 2 === 0 ? '' : 'c' }),
  );
  assert.equal(eventsOf(answers).length, eventsMax);
});

test('the axis of time has two to four round times, however long it is', () => {
  assert.deepEqual(ticksOf(125_000, 100_000), [30_000, 60_000, 90_000, 120_000]);
  for (let spanMs = 30_000; spanMs <= historyMsMax; spanMs += 1_000)
    assert.ok(ticksOf(1_234_567, spanMs).length >= 2, String(spanMs));
});
