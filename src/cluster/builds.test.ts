// The history of a service's builds: a number is given once, and the history has bounds.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { decode, encode } from '../base/codec.ts';
import { historyLimits, type KnownMigration, type NumberedBuild } from '../ports/builds.ts';
import { type BuildCommand, type Builds, historyOf, nextBuilds } from './builds.ts';
import { evenRanges } from './hash-ranges.ts';
import { mapCodec } from './map-format.ts';
import { firstMap } from './partition-map.ts';

function numbering(
  number: number,
  more: Partial<NumberedBuild> = {},
  migrations: readonly KnownMigration[] = [],
): BuildCommand {
  const plain = { build: `b${number}`, migrationCount: 0, keys: [], cancelled: [], isFirst: false };
  const version = { ...plain, number, since: number, ...more };
  return { kind: 'numberBuild', space: 1, proposal: { after: number - 1, version, migrations } };
}

function after(commands: readonly BuildCommand[]): Builds | undefined {
  return commands.reduce<Builds | undefined>((builds, command) => {
    const next = nextBuilds(builds, command);
    return typeof next === 'object' ? next : assert.fail(next);
  }, undefined);
}

const upTo = (last: number, more?: Partial<NumberedBuild>): BuildCommand[] =>
  Array.from({ length: last }, (_, at) => numbering(at + 1, more));
const migration = (name: string, sql?: string) => ({ name, hash: 'h', isReversible: true, sql });
const cancelling = (command: string): BuildCommand => ({
  kind: 'cancelTimers',
  space: 1,
  build: 'b2',
  command,
});

test('a number goes to one build, however often and however late it is proposed', () => {
  const builds = after(upTo(2));
  assert.equal(builds?.numberedCount, 2);
  assert.equal(nextBuilds(builds, numbering(1)), undefined);
  for (const stale of [
    numbering(2, { build: 'x' }),
    numbering(2, { cancelled: ['c'] }),
    numbering(4),
  ])
    assert.match(nextBuilds(builds, stale) as string, /another build has become version 2/);
  assert.match(nextBuilds(builds, numbering(3, { migrationCount: 1 })) as string, /does not fit/);
});

test('a migration that gets its SQL keeps its place, also in the stored map', () => {
  const builds = after([
    numbering(1, { migrationCount: 2 }, [migration('a'), migration('b')]),
    numbering(2, { migrationCount: 3 }, [migration('a', 'sql'), migration('c')]),
    cancelling('fire'),
  ]);
  const map = { ...firstMap(evenRanges(1)), builds };
  assert.deepEqual(historyOf(builds, 1)?.migrations, [
    migration('a', 'sql'),
    migration('b'),
    migration('c'),
  ]);
  assert.deepEqual(decode(mapCodec, encode(mapCodec, map)).builds, builds);
});

test('a decision to cancel timers lasts until a version has taken it over', () => {
  const decided = [numbering(1), cancelling('one'), cancelling('other')];
  const open = (cancelled: string[]) =>
    historyOf(after([...decided, numbering(2, { cancelled })]), 1)?.cancelling?.commands;
  assert.deepEqual(open(['one']), ['one', 'other']);
  assert.equal(open(['one', 'other']), undefined);
});

test('a history keeps the versions that a partition may be in, within its bounds', () => {
  const { keptMax, versionsMax, migrationsMax, cancelledMax } = historyLimits;
  assert.equal(historyOf(after(upTo(keptMax + 5)), 1)?.versions[0]?.number, 6);
  assert.throws(() => after(upTo(versionsMax + 1, { since: 1 })), /1025 versions behind/);
  const all = Array.from({ length: migrationsMax + 1 }, (_, at) => migration(`${at}`));
  assert.throws(
    () => after([numbering(1, { migrationCount: all.length }, all)]),
    /16384 migrations/,
  );
  const commands = Array.from({ length: cancelledMax + 1 }, (_, at) => cancelling(`${at}`));
  assert.throws(() => after(commands), /timers of 64 commands/);
});
