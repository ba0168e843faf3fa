// What does an entry cost in the REST transport? CPU time to write the JSON text of an append with
// 100 entries, and to read it. With `--compare`, a commit or a file made by `npm pack` takes turns
// with the present code in one process, and `ratio` is the median of the rounds' ratios.
//
//   npm run bench -- rest-entries [--compare REF] [--bytes 16] [--rounds 15]
//
// The figures are in benchmarks/results.md.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { parseArgs } from 'node:util';
import { layOutRun } from '../src/ports/run.ts';
import type { FrameItem } from '../src/ports/transport.ts';
import { EntryKind, LogEntry } from '../src/raft/types.ts';
import * as present from '../src/transport/rest/frame-json.ts';
import { numberOf } from './support/arguments.ts';
import { libraryOfRelease } from './support/other-release.ts';
import { median, rounded } from './support/statistics.ts';
import { withStoreRoot } from './support/store-root.ts';

type Codec = typeof present;

const entryCount = 100;
const appendsPerRound = 1_000;

const { values } = parseArgs({
  options: {
    compare: { type: 'string' },
    bytes: { type: 'string', default: '16' },
    rounds: { type: 'string', default: '15' },
  },
});
const item = appendOf(numberOf('bytes', values.bytes, { min: 0, max: 8_192 }));
const roundCount = numberOf('rounds', values.rounds, { min: 1, max: 1_000 });
const text = present.encodeItems(1, [item]);
const body = Buffer.from(text);
const works: Readonly<Record<string, (codec: Codec) => unknown>> = {
  write: (codec) => codec.encodeItems(1, [item]),
  read: (codec) => codec.decodeItems(codec.routeOf(item), body),
  both: (codec) => [codec.encodeItems(1, [item]), codec.decodeItems(codec.routeOf(item), body)],
};

await withStoreRoot('rest-entries', async (directory) => {
  const other = values.compare === undefined ? undefined : await codecOf(values.compare, directory);
  if (other !== undefined) assert.equal(other.encodeItems(1, [item]), text);
  for (const [name, work] of Object.entries(works)) {
    const sides = (other === undefined ? [present] : [present, other]).map((codec) => ({
      run: () => work(codec),
      micros: [] as number[],
    }));
    for (const { run } of sides) microsPerEntry(run);
    for (let round = 0; round < roundCount; round++)
      for (const { run, micros } of round % 2 === 0 ? sides : sides.toReversed())
        micros.push(microsPerEntry(run));
    const [own = [], theirs] = sides.map(({ micros }) => micros);
    const ratios = own.map((micros, round) => micros / (theirs?.[round] ?? Number.NaN));
    const comparison =
      theirs && `  ${values.compare} ${rounded(median(theirs))}  ratio ${rounded(median(ratios))}`;
    console.log(`${name}  cpuMicrosPerEntry ${rounded(median(own))}${comparison ?? ''}`);
  }
});

async function codecOf(release: string, directory: string): Promise<Codec> {
  const file = join(libraryOfRelease(release, directory), 'transport/rest/frame-json.js');
  return (await import(pathToFileURL(file).href)) as Codec;
}

function microsPerEntry(run: () => unknown): number {
  const before = process.cpuUsage();
  for (let count = 0; count < appendsPerRound; count++) run();
  const { user, system } = process.cpuUsage(before);
  return (user + system) / (appendsPerRound * entryCount);
}

/** Its payloads have the node's usual form: type, timestamp and data. */
function appendOf(dataBytes: number): FrameItem {
  const head = Buffer.from('\x07deposit\x01\x02\x03\x04\x05\x06\x07\x00', 'latin1');
  const bytes = Buffer.concat([head, Buffer.alloc(dataBytes, 7)]);
  const payload = {
    kind: EntryKind.normal,
    byteLength: bytes.byteLength,
    write: (target: Uint8Array, offset: number) => target.set(bytes, offset),
  };
  const entries = layOutRun(Array.from({ length: entryCount }, () => payload)).map(
    (entry, at) => new LogEntry(1_001 + at, 3, entry.kind, entry.bytes, entry.start, entry.end),
  );
  const position = { prevLogIndex: 1_000, prevLogTerm: 3, leaderCommit: 1_000 };
  const message = { type: 'appendEntries', from: 1, to: 2, term: 3, ...position, entries } as const;
  return { kind: 'raft', partitionId: 1, message };
}
