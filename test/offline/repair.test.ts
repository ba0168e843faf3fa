// `kommander wal repair` with a real cluster: a node whose stored log is damaged does not start, is
// repaired from its peers, starts, and has the same data; and a repair that is not safe changes
// nothing.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import fs from 'node:fs';
import { cp, mkdir, readdir, readFile, rename, writeFile } from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { promisify } from 'node:util';
import { isKommanderError } from '../../src/base/errors.ts';
import { httpPeers, logReader } from '../../src/cli/remote/log-peers.ts';
import { firstRangeState } from '../../src/node/replica/state/ranges.ts';
import { encodeDescriptor } from '../../src/node/shared/formats/snapshot-descriptor.ts';
import { repairedItems } from '../../src/offline/repair/entries.ts';
import { fetchEntries, type LogPeer } from '../../src/offline/repair/peers.ts';
import { repairStore } from '../../src/offline/repair/repair.ts';
import { openClosedStore } from '../../src/offline/stores/engines.ts';
import { decodeRun, encodeRuns, readRunHeader } from '../../src/ports/run.ts';
import { type Entry, emptyConfState } from '../../src/raft/types.ts';
import { entryText } from '../../src/testing/contracts/wal/model.ts';
import type { StoreItem } from '../../src/wal/closed/store-reader.ts';
import {
  type StoreSurvey,
  type SurveyedPartition,
  surveyStore,
} from '../../src/wal/closed/store-survey.ts';
import { runKey } from '../../src/wal/rocksdb/keys.ts';
import { segmentNumberOf } from '../../src/wal/segment/names.ts';
import { StreamKind, tryReadRecord } from '../../src/wal/segment/record.ts';
import { fakeService, openFakeApi } from '../server/fake-node.ts';
import { imitatesWindows, likeWindows } from '../support/like-windows.ts';
import { pretending } from '../support/other-platform.ts';
import { isReady } from '../support/ready.ts';
import { flipBlob, tamper as tamperRows } from '../support/sqlite-files.ts';
import { serving, standIn } from '../support/stand-in-peer.ts';
import {
  batchOf,
  entriesFrom,
  fillStore,
  fingerprint,
  flipped,
  tamper,
} from '../support/stored-directory.ts';
import { until } from '../support/until.ts';
import { openCluster } from './server-cluster.ts';

async function survey(path: string): Promise<StoreSurvey> {
  const store = await openClosedStore(path);
  try {
    return await surveyStore(store.items(), { digest: true });
  } finally {
    await store.close();
  }
}

async function partitionAt(path: string, partitionId: number): Promise<SurveyedPartition> {
  const { partitions } = await survey(path);
  const found = partitions.find((each) => each.partitionId === partitionId);
  assert.ok(found !== undefined);
  return found;
}

/** Where the runs of a partition begin. */
async function runsOf(path: string, partitionId: number): Promise<number[]> {
  const store = await openClosedStore(path);
  const indexes: number[] = [];
  for await (const item of store.items(partitionId))
    if (item.kind === 'run') indexes.push(item.entries[0]?.index ?? 0);
  await store.close();
  return indexes;
}

async function damageRun(path: string, partitionId: number, index: number, at = -1): Promise<void> {
  const key = runKey(partitionId, index);
  await tamper(path, { key, value: await flipped(path, key, at) });
}

async function refusal(path: string, urls: readonly string[], code: string): Promise<string> {
  const before = await fingerprint(path);
  let message = '';
  await assert.rejects(
    repairStore(path, httpPeers(urls, {}), () => {}),
    (error) => {
      assert.ok(isKommanderError(error), String(error));
      assert.equal(error.code, code, error.message);
      message = error.message;
      return true;
    },
  );
  assert.deepEqual(await fingerprint(path), before, 'a refusal changes nothing');
  assert.ok(!(await readdir(join(path, '..'))).some((name) => /repaired|damaged/.test(name)));
  return message;
}

/** Contents of the files, without their times and where they are. */
function hashes(lines: readonly string[]): string[] {
  return lines.slice(1).map((line) => {
    const [file = '', hash] = line.split(' ');
    return `${file.slice(file.lastIndexOf('/') + 1)} ${hash}`;
  });
}

const damagedEngines = {
  rocksdb: {
    damage: damageRun,
    damageHead: (path: string, partitionId: number, index: number): Promise<void> =>
      damageRun(path, partitionId, index, 24),
    remove: (path: string, partitionId: number, index: number): Promise<void> =>
      tamper(path, { key: runKey(partitionId, index), value: undefined }),
  },
  // If a record of a segment is damaged or missing as a whole, its content is unknown: only
  // payloads can be repaired.
  segment: { damage: flipPayload, damageHead: flipPayload, remove: flipPayload },
  sqlite: {
    damage: (path: string, partitionId: number, index: number): Promise<void> =>
      flipBlob(path, { table: 'runs', column: 'run', where: rowAt(partitionId, index) }, -1),
    damageHead: (path: string, partitionId: number, index: number): Promise<void> =>
      flipBlob(path, { table: 'runs', column: 'run', where: rowAt(partitionId, index) }, 24),
    remove: (path: string, partitionId: number, index: number): Promise<void> =>
      tamperRows(path, `DELETE FROM runs WHERE ${rowAt(partitionId, index)}`),
  },
} as const;

/**
 * Flips a bit in the last byte of the youngest run of a closed segment store that begins at
 * `index`.
 */
async function flipPayload(path: string, partitionId: number, index: number): Promise<void> {
  const names = (await readdir(path)).filter((name) => segmentNumberOf(name) !== undefined).sort();
  for (const name of names.reverse()) {
    const file = join(path, name);
    const bytes = await readFile(file);
    const number = Number.parseInt(name, 10);
    let end = 0;
    for (let offset = 0; ;) {
      const record = tryReadRecord(bytes, offset, number);
      if (record === undefined) break;
      const { kind, bodyOffset, bodyBytes } = record;
      offset = record.endOffset;
      if (kind !== StreamKind.run || record.partitionId !== partitionId) continue;
      const { firstIndex } = readRunHeader(bytes.subarray(bodyOffset));
      if (firstIndex === index) end = bodyOffset + bodyBytes;
    }
    if (end === 0) continue;
    bytes[end - 1] = (bytes[end - 1] as number) ^ 0x10;
    await writeFile(file, bytes);
    return;
  }
  throw new Error(`no segment in ${path} has a run of partition ${partitionId} from ${index} on`);
}

function rowAt(partitionId: number, index: number): string {
  return `partition_id = ${partitionId} AND first_index = ${index}`;
}

for (const engine of ['rocksdb', 'segment', 'sqlite'] as const) {
  test(`a node with damaged entries in its ${engine} store does not start; repaired from its peers it starts and has the same data (slow)`, async (t) => {
    const { damage, damageHead, remove } = damagedEngines[engine];
    const cluster = await openCluster(t, 2, engine);
    await cluster.write('one', 60);
    await cluster.close('c');
    await cluster.write('two', 20);
    const path = cluster.path('c');
    const clean = await survey(path);
    const [, second = 0] = (await runsOf(path, 1)).slice(3);
    const [first = 0] = await runsOf(path, 2);
    const middle = (await runsOf(path, 2)).at(7) ?? 0;
    await damage(path, 1, second);
    await damageHead(path, 2, first);
    await remove(path, 2, middle);
    await assert.rejects(cluster.open('c'), (error) => isKommanderError(error, 'WAL_CORRUPT'));
    const { damages } = await survey(path);
    assert.deepEqual(
      damages.map(({ partitionId, index }) => [partitionId, index]),
      [
        [1, second],
        [2, first],
        [2, middle],
      ],
    );

    const before = await fingerprint(path);
    const urls = [cluster.url('a'), cluster.url('b')];
    const { repairs, keptAs } = await repairStore(path, httpPeers(urls, {}), () => {});
    assert.match(
      repairs.join(''),
      new RegExp(`partition 1: entries ${second} … \\d+ replaced \\(from [ab]\\)`),
    );
    assert.match(keptAs ?? '', /\S+c\.damaged-1/);
    assert.deepEqual(hashes(await fingerprint(`${path}.damaged-1`)), hashes(before));
    const repaired = await survey(path);
    assert.deepEqual(repaired.damages, []);
    // What was committed is the same everywhere: the store is what it was before the damage.
    assert.deepEqual(
      repaired.partitions.map(({ digest, hardState }) => ({ digest, hardState })),
      clean.partitions.map(({ digest, hardState }) => ({ digest, hardState })),
    );

    await cluster.open('c');
    await until('c is ready', () => isReady(cluster.url('c')));
    const expected = await cluster.contents('a');
    assert.equal(expected.size, 80);
    assert.deepEqual(await cluster.contents('c'), expected);
    // It takes part again: without a, it is needed for every commit.
    await cluster.close('a');
    await cluster.write('three', 5);
  });
}

test('what was damaged beyond the own commit index waits until the cluster has committed as much (slow)', async (t) => {
  const cluster = await openCluster(t, 1);
  await cluster.write('one', 10);
  await cluster.makeLeader('a', 1);
  await cluster.close('c');
  const path = cluster.path('c');
  const urls = [cluster.url('a'), cluster.url('b')];
  const { lastIndex, hardState, termRuns } = await partitionAt(path, 1);
  const term = termRuns.at(-1)?.term ?? 0;
  assert.equal(hardState?.term, term);
  // It acknowledged ten entries more, of which it does not know whether they were committed.
  await fillStore(path, async (wal) => {
    // A busy node may have been closed before it had stored its last commit index.
    await wal.write(batchOf({ hardState: { ...hardState, commitIndex: lastIndex } }, true));
    await wal.write(batchOf({ entries: entriesFrom(lastIndex + 1, term, 5) }, true));
    await wal.write(batchOf({ entries: entriesFrom(lastIndex + 6, term, 5) }, true));
  });
  await damageRun(path, 1, lastIndex + 6);
  await cluster.write('two', 9);
  const message = await refusal(path, urls, 'REPAIR_REFUSED');
  assert.match(message, new RegExp(`ended with entry ${lastIndex + 10} of term ${term}`));
  assert.match(message, new RegExp(`committed up to ${lastIndex + 9} of term ${term}`));

  await cluster.write('three', 1);
  await repairStore(path, httpPeers(urls, {}), () => {});
  const repaired = await partitionAt(path, 1);
  assert.equal(repaired.lastIndex, lastIndex + 10);
  assert.deepEqual(repaired.hardState, { ...hardState, commitIndex: lastIndex + 10 });
  await cluster.open('c');
  assert.deepEqual(await cluster.contents('c'), await cluster.contents('a'));
});

test('a repaired log ends before a merge whose source the store lacks, and the node catches up by a snapshot (slow)', async (t) => {
  const cluster = await openCluster(t);
  await cluster.write('one', 6);
  for (const partitionId of [0, 1, 2]) await cluster.makeLeader('a', partitionId);
  await cluster.close('c');
  const [path, urls] = [cluster.path('c'), [cluster.url('a')]];
  await cluster.write('two', 6);
  const body = JSON.stringify({ source: 2 });
  const merged = await fetch(`${cluster.url('a')}/v1/partitions/1/merge`, { method: 'POST', body });
  assert.equal(merged.status, 200, await merged.text());
  const { lastIndex, termRuns } = await partitionAt(path, 1);
  const term = termRuns.at(-1)?.term ?? 0;
  async function damagedCopy(name: string, write: Parameters<typeof batchOf>[0]): Promise<string> {
    const copy = `${path}-${name}`;
    await cp(path, copy, { recursive: true });
    await fillStore(copy, (wal) => wal.write(batchOf(write, true)));
    await damageRun(copy, 1, lastIndex + 1);
    return copy;
  }

  const ahead = await damagedCopy('ahead', {
    hardState: { term: term + 99, votedFor: undefined, commitIndex: lastIndex },
    entries: entriesFrom(lastIndex + 1, term + 99, 1),
  });
  assert.match(
    await refusal(ahead, urls, 'REPAIR_REFUSED'),
    /is a merge whose source has no sealed snapshot in this store/,
  );
  const entries = entriesFrom(lastIndex + 1, term, 1);
  const range = { ...firstRangeState, isEmptied: true };
  const data = encodeDescriptor({ stored: undefined, clock: 0, machineIndex: 0, parts: [], range });
  const base = { index: lastIndex, term, confState: emptyConfState, data };
  const released = await damagedCopy('released', { base, entries });
  assert.match(await refusal(released, urls, 'REPAIR_REFUSED'), /moved to other nodes/);

  await fillStore(path, (wal) => wal.write(batchOf({ entries }, true)));
  await damageRun(path, 1, lastIndex + 1);
  await repairStore(path, httpPeers(urls, {}), () => {});
  await cluster.open('c');
  const contents = await cluster.contents('c');
  assert.equal(contents.size, 12);
  assert.deepEqual(contents, await cluster.contents('a'));
});

test('a log whose end is unknown is only replaced with one of a later term, in which the node has not voted (slow)', async (t) => {
  const cluster = await openCluster(t, 1);
  await cluster.write('one', 10);
  await cluster.makeLeader('a', 1);
  await cluster.close('c');
  const path = cluster.path('c');
  const urls = [cluster.url('a'), cluster.url('b')];
  const { lastIndex, hardState } = await partitionAt(path, 1);
  const term = hardState?.term ?? 0;
  const votedFor = 3;
  await fillStore(path, async (wal) => {
    const voted = { term, votedFor, commitIndex: lastIndex };
    await wal.write(batchOf({ hardState: voted, entries: entriesFrom(lastIndex + 1, term, 5) }));
  });
  await damageRun(path, 1, lastIndex + 1, 24);
  await cluster.write('two', 50);
  const message = await refusal(path, urls, 'REPAIR_REFUSED');
  assert.match(message, /`kommander transfer 1 NODE` begins a new term/);

  await cluster.makeLeader('b', 1);
  await cluster.write('three', 1);
  await repairStore(path, httpPeers(urls, {}), () => {});
  const repaired = await partitionAt(path, 1);
  assert.ok((repaired.hardState?.term ?? 0) > term);
  assert.equal(repaired.hardState?.votedFor, undefined);
  assert.equal(repaired.hardState?.commitIndex, repaired.lastIndex);
  await cluster.open('c');
  assert.deepEqual(await cluster.contents('c'), await cluster.contents('a'));
});

test('nodes of other clusters, the node itself and peers without the entries are refused; an interrupted replacement is completed (slow)', async (t) => {
  const cluster = await openCluster(t, 1);
  await cluster.write('one', 10);
  const foreign = await openFakeApi({ listen: '127.0.0.1:0' });
  t.after(() => foreign.close());
  foreign.attach(fakeService());
  const itself = cluster.url('c');
  await cluster.close('b');
  const [first = 0] = await runsOf(cluster.path('b'), 1);
  await cluster.close('c');
  const [path, peer] = [cluster.path('c'), cluster.url('a')];
  const untouched = await fingerprint(path);
  const needless = await repairStore(path, httpPeers([peer], {}), () => {});
  assert.equal(needless.outcome, 'intact');
  assert.deepEqual(await fingerprint(path), untouched);

  await damageRun(path, 1, first);
  assert.match(
    await refusal(path, [`http://${foreign.endpoint}`], 'WRONG_CLUSTER'),
    /belongs to cluster fake-cluster/,
  );
  await refusal(path, [itself], 'TRANSPORT_FAILED');
  const page = await serving(t, async () => ({ body: Buffer.from('<html>') }));
  assert.match(await refusal(path, [page], 'TRANSPORT_FAILED'), /its status is not that of a node/);
  const cut = await serving(t, async () => ({ body: Buffer.from('{'), isCut: true }));
  assert.match(
    await refusal(path, [cut], 'TRANSPORT_FAILED'),
    /does not answer as expected: .*closed/,
  );
  assert.match(
    await refusal(path, [await standIn(t, peer, '"node":"a"', '"node":"c"')], 'WRONG_CLUSTER'),
    /is the damaged node itself/,
  );
  // The peer's log ends earlier, or was compacted.
  const behind = await standIn(t, peer, /"lastApplied":\d+/g, '"lastApplied":0');
  assert.match(await refusal(path, [behind], 'REPAIR_REFUSED'), /a has applied up to 0 only/);
  const compacted = await standIn(t, peer, /"compactedIndex":\d+/g, '"compactedIndex":5000');
  assert.match(
    await refusal(path, [compacted], 'REPAIR_REFUSED'),
    /a has compacted its log up to 5000.*Readmit the node/,
  );

  await repairStore(path, httpPeers([peer], {}), () => {});
  // As if the power had gone between the last two steps.
  await rename(path, `${path}.repaired`);
  const again = await repairStore(path, httpPeers([peer], {}), () => {});
  assert.equal(again.outcome, 'resumed');
  assert.deepEqual((await survey(path)).damages, []);
  await cluster.open('c');
  await cluster.open('b');
  assert.deepEqual(await cluster.contents('c'), await cluster.contents('a'));
});

function runBytes(entries: readonly Entry[]): Uint8Array {
  return Buffer.concat(encodeRuns(entries));
}

async function fetched(t: TestContext, body: Uint8Array, cluster = 'x'): Promise<string[]> {
  const url = await serving(t, async () => ({ body, cluster }));
  const peer: LogPeer = {
    url,
    readLog: logReader(url, {}),
    nodeId: 'p',
    clusterId: 'x',
    partitions: new Map(),
  };
  const entries: Entry[] = [];
  for await (const piece of fetchEntries(peer, 1, { from: 5, last: 8 })) entries.push(...piece);
  return entries.map(entryText);
}

test('entries of a peer are believed only when they are whole, in order, and of its cluster', async (t) => {
  const entries = [...entriesFrom(5, 2, 2), ...entriesFrom(7, 3, 2)];
  assert.deepEqual(await fetched(t, runBytes(entries)), entries.map(entryText));
  const damaged = runBytes(entries);
  damaged[60] = (damaged[60] as number) ^ 1;
  const bad: [Uint8Array, string?][] = [
    [damaged],
    [runBytes(entries).subarray(0, 90)],
    [runBytes(entriesFrom(6, 2, 3))],
    [runBytes(entriesFrom(5, 2, 5))],
    [runBytes([...entriesFrom(5, 2, 1), ...entriesFrom(7, 2, 2)])],
    [new Uint8Array(0)],
    [runBytes(entries), 'another cluster'],
  ];
  for (const [body, cluster] of bad)
    await assert.rejects(fetched(t, body, cluster), (error) =>
      isKommanderError(error, 'TRANSPORT_FAILED'),
    );
});

/** Fixes entries 3 and 4 of a log 1 … 6 of term 5 with what a peer says of 2 … 4. */
async function repaired(t: TestContext, given: readonly Entry[]): Promise<string[]> {
  const url = await serving(t, async () => ({ body: runBytes(given) }));
  const partitions = new Map([[1, { compactedIndex: 0, lastApplied: 9 }]]);
  const peer: LogPeer = {
    url,
    readLog: logReader(url, {}),
    nodeId: 'p',
    clusterId: 'x',
    partitions,
  };
  const hardState = { term: 5, votedFor: undefined, commitIndex: 6 };
  const need = {
    ...{ partitionId: 1, hardState, commitIndex: 6, end: undefined },
    ranges: [{ from: 3, last: 4 }],
  };
  async function* items(): AsyncGenerator<StoreItem> {
    for (const index of [1, 5]) {
      const entries = entriesFrom(index, 5, 2);
      yield { kind: 'run', partitionId: 1, entries, byteLength: 0 };
    }
  }
  const found: Entry[] = [];
  for await (const item of repairedItems(items(), [{ need, peer, committed: undefined }]))
    if (item.kind === 'run') found.push(...item.entries);
  return found.map(entryText);
}

test('what is fetched must join what is there: the entry before it, and terms that never fall', async (t) => {
  const right = entriesFrom(2, 5, 3);
  assert.deepEqual(await repaired(t, right), entriesFrom(1, 5, 6).map(entryText));
  const [, ...rest] = right;
  const wrong = [
    [...entriesFrom(2, 4, 1), ...rest],
    [...decodeRun(Buffer.concat(encodeRuns(entriesFrom(2, 5, 1)))).map(otherPayload), ...rest],
    [...entriesFrom(2, 5, 2), ...entriesFrom(4, 6, 1)],
  ];
  for (const given of wrong)
    await assert.rejects(repaired(t, given), (error) => isKommanderError(error, 'REPAIR_REFUSED'));
});

function otherPayload(entry: Entry): Entry {
  return { ...entry, bytes: Uint8Array.of(1, 2, 3), start: 0, end: 3 };
}

test(
  'on Windows a store with databases is repaired and converted, unless a node opens it meanwhile (slow)',
  imitatesWindows,
  async (t) => {
    const cluster = await openCluster(t, 1, 'segment');
    await cluster.write('one', 20);
    await cluster.close('c');
    const path = cluster.path('c');
    await mkdir(join(path, 'state'), { recursive: true });
    await writeFile(join(path, 'state', 'database'), 'rows');
    await flipPayload(path, 1, (await runsOf(path, 1)).at(4) ?? 0);

    // A node that has the store open makes Windows refuse the rename, and stamps the lock file.
    const renaming = t.mock.method(fs, 'renameSync');
    renaming.mock.mockImplementationOnce(() => {
      fs.utimesSync(join(path, 'LOCK'), 1, 1);
      throw Object.assign(new Error('open'), { code: 'EPERM' });
    });
    syncBuiltinESMExports();
    const repair = () => repairStore(path, httpPeers([cluster.url('a')], {}), () => {});
    const refused = pretending('platform', 'win32', repair).finally(() => {
      renaming.mock.restore();
      syncBuiltinESMExports();
    });
    await assert.rejects(refused, { code: 'WAL_LOCKED' });

    const main = join(import.meta.dirname, '../../src/server/main.ts');
    const wal = (...words: string[]) =>
      promisify(execFile)(process.execPath, [main, 'wal', ...words], {
        env: { ...process.env, ...likeWindows },
      });
    await wal('repair', path, '--url', cluster.url('a'));
    await wal('convert', path, `${path}-2`, '--engine', 'sqlite');
    assert.deepEqual((await survey(`${path}-2`)).damages, []);
    assert.equal(await readFile(join(`${path}-2`, 'state', 'database'), 'utf8'), 'rows');
  },
);
