// Which files of a folder are migrations, in which order, and with which SQL.

import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { filesOf } from '../../src/frozen/builds/format.ts';
import { withFiles } from '../../src/frozen/freeze/migrations.ts';
import type { Migration } from '../../src/frozen/origin.ts';
import { upSectionOf } from '../../src/frozen/sql-sections.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

type Files = Readonly<Record<string, string | Buffer>>;

const up = 'CREATE TABLE tags (name);\n';
const down = 'DROP TABLE tags;\n';
const empty = (...names: string[]): Files => Object.fromEntries(names.map((name) => [name, '']));
const journal = (...tags: string[]): Files => ({
  'meta/_journal.json': JSON.stringify({ entries: tags.map((tag) => ({ tag })) }),
});

function taken(t: TestContext, files: Files, migrations: Migration[] = []): Migration[] {
  const folder = temporaryDirectory(t);
  for (const [name, content] of Object.entries(files)) {
    mkdirSync(path.dirname(path.join(folder, name)), { recursive: true });
    writeFileSync(path.join(folder, name), content);
  }
  const frozen = migrations.map((each) => ({ ...each, hash: '', serial: 1 }));
  return filesOf(withFiles({ frozen, isReplaced: () => false, serial: 2 }, folder));
}

test('migrations are in the order of the journal, or else of their numbers', (t) => {
  const names = (files: Files): string[] => taken(t, files).map(({ name }) => name);
  for (const order of [
    ['9_b.sql', '10_scale_down.sql', '11_d/migration.sql', '12_e/up.sql'],
    ['V1__a.sql', 'V1.1__b.sql', 'V2__c.sql', 'V2_1__d.sql'],
    ['first.sql', 'second.sql'],
  ])
    assert.deepEqual(names(empty(...order)), order);
  assert.deepEqual(names({ ...empty('b.sql', '1.sql'), ...journal('b', '1') }), ['b.sql', '1.sql']);
});

test('a file that undoes another is left out', (t) => {
  for (const [kept, left] of [
    ['1_a.up.sql', '1_a.down.sql'],
    ['1.do.a.sql', '1.undo.a.sql'],
    ['1.sql', '1.rollback.sql'],
    ['V1__a.sql', 'U1__a.sql'],
    ['1-a-up.sql', '1-a-down.sql'],
    ['1/up.sql', '1/down.sql'],
    ['up.sql', 'down.sql'],
  ] as const)
    assert.deepEqual(taken(t, { [kept]: up, [left]: down }), [{ name: kept, sql: up }]);
});

test('a down section is left out, wherever it stands and however lines end', (t) => {
  for (const [first, second] of [
    ['-- migrate:up', '-- migrate:down transaction:false'],
    ['-- +goose Up', '-- +goose Down'],
    ['-- +migrate Up', '-- +migrate Down notransaction'],
    ['-- Up', '--------\n-- Down\n--------'],
    ['-- Up Migration', '-- ==== DOWN MIGRATION ===='],
    ['-- !Ups', '-- !Downs'],
    ['-- up', '---- create above / drop below ----'],
  ]) {
    for (const text of [`${first}\n${up}${second}\n${down}`, `${second}\n${down}${first}\n${up}`]) {
      const [found] = taken(t, { '1.sql': `\uFEFF${text.replaceAll('\n', '\r\n')}` });
      assert.ok(found?.sql.includes(up) && !found.sql.includes('DROP'), text);
    }
  }
});

test('what only looks like the heading of a down section changes nothing', () => {
  for (const sql of [
    "INSERT INTO notes SELECT '\n-- Down\n';",
    '/*\n-- migrate:down\n*/ SELECT 1;',
    'CREATE TABLE votes (up,\n-- down\ndown);',
    'SELECT 1; -- down\nSELECT 2;',
    '-- Down the road, this gets an index.\nSELECT 1;',
    'SELECT 1;\n-- Rollback:\n-- DROP TABLE tags;\n/* DROP TABLE notes; */',
  ])
    assert.deepEqual(upSectionOf(sql), { sql });
});

test('a folder of which it is not certain what should run is refused', (t) => {
  const cases: [Files, RegExp][] = [
    [{ ...empty('1.sql', '2.sql'), ...journal('1') }, /2\.sql is not in meta\/_journal/],
    [{ ...empty('1.sql'), ...journal('1', '2') }, /lists 2\.sql, which is missing/],
    ...['<<<<<<< HEAD', '{}', 'null', '{"entries":[{}]}'].map((text): [Files, RegExp] => [
      { '1.sql': '', 'meta/_journal.json': text },
      /_journal\.json is not as drizzle-kit writes it/,
    ]),
    [empty('1.sql', 'meta/0000_snapshot.json'), /_journal\.json is missing/],
    [empty('1/migration.sql', '1/snapshot.json', '2.sql'), /2\.sql is in none of drizzle-kit's/],
    [empty('1/migration.sql', '2/snapshot.json'), /2 has neither migration\.sql/],
    [empty('1.sql', 'seed.sql'), /seed\.sql has no number/],
    [empty('1.sql', '2.SQL'), /2\.SQL does not end with \.sql/],
    [empty('1_a.sql', '1_a_rollback.sql'), /may be meant to undo 1_a\.sql/],
    [{ '1.sql': `${up}-- Rollback\n${down}` }, /statements below "-- Rollback"/],
    [{ '1.sql': `${up}-- Down: drops it\n${down}` }, /statements below/],
    [{ '1.sql': Buffer.from(up, 'utf16le') }, /1\.sql is not in UTF-8/],
    [{ '1.sql': Buffer.from("SELECT 'é'", 'latin1') }, /1\.sql is not in UTF-8/],
    [{ '1.sql': '-- Tags\rSELECT 1;' }, /CR alone/],
  ];
  for (const [files, message] of cases)
    assert.throws(() => taken(t, files), { code: 'INVALID_ARGUMENT', message });
});

test('what an earlier release has frozen stays, with its down sections and stray files', (t) => {
  const files = { '1.sql': `${up}-- Down\n${down}`, 'U1__a.sql': down, 'seed.sql': 'SELECT 1' };
  const frozen = Object.entries(files).map(([name, sql]) => ({ name, sql }));
  assert.deepEqual(taken(t, { ...files, ...journal('1') }, frozen), frozen);
  assert.throws(() => taken(t, { ...files, '1.sql': up }, frozen), /1\.sql has changed/);
});

test('a frozen file that was moved or renumbered does not run again', (t) => {
  const frozen = [{ name: '0000_a.sql', sql: up }];
  assert.deepEqual(taken(t, { '0003_a.sql': up }, frozen), frozen);
  const files = { '2025_a/migration.sql': up, '2026_b/migration.sql': down };
  assert.deepEqual(taken(t, files, frozen), [
    ...frozen,
    { name: '2026_b/migration.sql', sql: down },
  ]);
});
