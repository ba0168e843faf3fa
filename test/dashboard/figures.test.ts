// What the dashboard computes without a document: the points of its plots, its verdict, memory,
// differences, and the archive of a backup.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { archiveBytesMax, archiveOf } from '../../src/dashboard/backup-archive.ts';
import { differingNodes } from '../../src/dashboard/differences.ts';
import { historyMsMax, lastReports, withPoint } from '../../src/dashboard/history.ts';
import { memoryFigures } from '../../src/dashboard/memory.ts';
import { verdictOf } from '../../src/dashboard/verdict.ts';
import { formatIdRanges, sentence, shortId } from '../../src/dashboard/words.ts';
import { type ClusterOverview, KommanderError } from '../../src/index.ts';
import { addDuration, bucketBoundsMs } from '../../src/node/shared/telemetry/histogram.ts';
import { newMeters } from '../../src/node/shared/telemetry/meters.ts';
import { backupFailure } from '../../src/tools.ts';
import { memoryWith, mib, withStates } from './states.ts';

function nodeAfter(nodeId: string, uptimeMs: number, writesMs: readonly number[]) {
  const meters = { ...newMeters(), bucketBoundsMs };
  for (const ms of writesMs) addDuration(meters.durations.write, ms);
  meters.writes.count = writesMs.length;
  meters.writes.failures.PROPOSAL_TIMEOUT = writesMs.filter((ms) => ms > 10_000).length;
  return { nodeId, report: { nodeId, uptimeMs, meters } };
}

function overview(changes: object): ClusterOverview {
  const usual: object = {
    nodeId: 'a',
    nodes: [{ report: {} }],
    partitions: [{ leader: 'a' }],
    findings: [],
  };
  return { ...usual, ...changes } as ClusterOverview;
}

const three = overview({ nodes: ['a', 'b', 'c'].map((nodeId) => ({ nodeId })) });

function verdictText(cluster: ClusterOverview): string {
  const { tone, headline, detail } = verdictOf({ cluster, answeredMs: 0, nowMs: 0 });
  return `${tone}: ${headline}. ${detail.replace(/3 of 3 nodes.*/, '')}`.trim();
}

test('a point has what happened since the last reports, on the nodes that ran all that time', () => {
  const first = overview({ nodes: [nodeAfter('a', 1_000, [1, 1]), nodeAfter('b', 9_000, [])] });
  const missed = overview({ nodes: [{ nodeId: 'a' }, { nodeId: 'b' }] });
  const known = lastReports({ atMs: 0, previousReports: [], cluster: first });
  const previousReports = lastReports({ atMs: 0, previousReports: known, cluster: missed });
  const a = nodeAfter('a', 3_000, [1, 1, 7, 7, 7, 7, 60_000]);
  const cluster = overview({ nodes: [a, nodeAfter('b', 500, [1]), nodeAfter('c', 9_000, [1])] });
  assert.partialDeepStrictEqual(withPoint([], { atMs: 0, previousReports, cluster }), [
    {
      writes: 2,
      failures: 0.5,
      reads: 0,
      writeMedianMs: 8.125,
      writeTailMs: 10_000,
      readTailMs: undefined,
    },
  ]);
});

test('the history is bounded, also when the clock is set back', () => {
  const atMs = historyMsMax + 1;
  const points = [{ atMs: 0 }, { atMs: 1 }, { atMs: atMs + 1 }];
  assert.deepEqual(withPoint(points, { atMs, previousReports: [], cluster: overview({}) }), [
    { atMs: 1 },
    { atMs },
  ]);
});

test('all is well only if all nodes report, all partitions have leaders, and nothing was found', () => {
  for (const [changes, tone, headline] of [
    [{ findings: [{ severity: 'info' }] }, 'good', 'All is well'],
    [
      {
        findings: [
          { severity: 'warning' },
          { severity: 'critical', summary: 'node b is down: it is' },
        ],
      },
      'critical',
      'Node b is down, and 1 more problem',
    ],
    [{ nodes: [{}] }, 'warning', 'No report from 1 node'],
    [{ partitions: [{}] }, 'warning', '1 partition has no known leader'],
    [{ partitions: [] }, 'warning', 'Node a is not serving'],
  ] as const)
    assert.partialDeepStrictEqual(
      verdictOf({ cluster: overview(changes), answeredMs: 0, nowMs: 0 }),
      { tone, headline },
    );
});

test('the verdict says how far a continuous backup is behind', () => {
  assert.match(verdictText(overview({ backup: { ageMs: 3_000 } })), /backup is at most 3 s behind/);
  assert.doesNotMatch(verdictText(overview({})), /backup/);
});

test('a node that is cut off does not claim that the cluster has no leaders', () => {
  const findings = [{ cause: 'wrong-secret', severity: 'critical', summary: 'the secret differs' }];
  const cluster = overview({ nodes: [{ report: {} }, {}, {}], partitions: [{}], findings });
  const { headline, detail } = verdictOf({ cluster, answeredMs: 0, nowMs: 0 });
  assert.equal(headline, 'The secret differs');
  assert.match(detail, /other nodes may still work/);
});

test('full memory is one problem, in which reads and deletes work unless something else is out', () => {
  const filled = (...heapsMib: number[]): ClusterOverview =>
    withStates(
      three,
      heapsMib.map((heapMib) => ({ memory: memoryWith(heapMib) })),
    );
  const refusal = 'Writes that may add data to a full node are refused';
  assert.equal(
    verdictText(filled(700, 700, 100)),
    'warning: The memory of 2 nodes is nearly full.',
  );
  assert.equal(
    verdictText(filled(700, 800, 100)),
    `critical: The heap of node b is full, and 1 more problem. ${refusal}; reads and deletes work.`,
  );
  const full = filled(800, 800, 800);
  assert.equal(
    verdictText(full),
    `critical: The memory of 3 nodes is full. ${refusal}; reads and deletes work.`,
  );
  const disk = { cause: 'disk-full', severity: 'critical', summary: 'the disk is full' };
  assert.equal(
    verdictText(overview({ ...full, findings: [disk, ...full.findings] })),
    `critical: The disk is full, and 3 more problems. ${refusal}.`,
  );
});

test('replicas that differ are one problem, in however many partitions', () => {
  const groups = [['a', 'b'], ['c']];
  for (const [length, which] of [
    [1, 'partition 1'],
    [9, '9 partitions'],
  ] as const) {
    const differences = Array.from({ length }, (_, at) => ({
      partitionId: at + 1,
      index: 7,
      groups,
    }));
    assert.equal(
      verdictText(withStates(three, [{ differences }, { differences }])),
      `critical: The replicas of ${which} hold different states. Nodes may answer the same read differently until you rebuild a replica.`,
    );
  }
});

test('the latest comparison marks the replicas outside the largest group, and all in a tie', () => {
  const verdict = (partitionId: number, index: number, groups: string) => ({
    partitionId,
    index,
    groups: groups.split('|').map((group) => group.split(',')),
  });
  const cluster = withStates(three, [
    { differences: [verdict(1, 9, 'a,c|b'), verdict(2, 9, 'a|b|c')] },
    { differences: [verdict(1, 8, 'a,b|c')] },
  ]);
  assert.deepEqual(Object.fromEntries(differingNodes(cluster)), { 1: ['b'], 2: ['a', 'b', 'c'] });
});

test('memory is shown against the nearest limit, and not at all if none is known', () => {
  const memory = { ...memoryWith(400), quotaBytes: 250 * mib };
  for (const [changes, title, usedMib, limitMib, percent] of [
    [{}, 'Heap', 400, 1_000, 50],
    [{ nearestLimit: 'resident' }, 'Memory', 900, 8_192, 50],
    [{ nearestLimit: 'quota', process: undefined, fullness: 1.2 }, 'Quota', 300, 250, 100],
  ] as const)
    assert.partialDeepStrictEqual(memoryFigures({ memory: { ...memory, ...changes } }), {
      title,
      usedBytes: usedMib * mib,
      limitBytes: limitMib * mib,
      percent,
    });
  assert.equal(memoryFigures({ memory: { ...memory, nearestLimit: undefined } }), undefined);
  assert.equal(memoryFigures({}), undefined);
});

test('a list of ids has runs, and an end', () => {
  assert.equal(formatIdRanges([7, 2, 1, 3, 3]), '1–3, 7');
  assert.match(formatIdRanges([1, 3, 5, 7, 9, 11, 13, 15, 17]), /15, … \(9 in all\)$/);
});

test('the id of a node gets no capital, and loses only what all nodes share', () => {
  const nodes = [{ nodeId: 'store-eu-1' }, { nodeId: 'store-us-1' }];
  assert.equal(sentence('store-eu-1 leads', nodes), 'store-eu-1 leads.');
  assert.equal(shortId('store-eu-1', nodes), '…-eu-1');
  assert.equal(shortId('store-eu-1', [...nodes, { nodeId: 'a' }]), 'store-eu-1');
});

test('a backup that fails, breaks off or is too large gives no archive', async () => {
  const large = Buffer.of(2, 0, 0, 0, 0);
  large.writeUInt32LE(archiveBytesMax, 1);
  for (const [bytes, message] of [
    [backupFailure(new KommanderError('it closes', { code: 'SERVER_CLOSING' })), /it closes/],
    [[1, 1, 0, 0, 0, 97], /before it was complete/],
    [[3, 2, 0, 0, 0, 123], /before it was complete/],
    [large, /too large/],
  ] as const) {
    const response = new Response(
      ReadableStream.from([...bytes].map((byte) => Uint8Array.of(byte))),
    );
    await assert.rejects(
      archiveOf(response, { name: 'x', time: new Date(0), onBytes() {} }),
      message,
    );
  }
});
