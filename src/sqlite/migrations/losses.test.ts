// What the files of one branch lose on the tables of another, and what a build lacks there.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { misfitsOf, risksOf } from '../schema-compatibility.ts';
import { lossIn } from './losses.ts';

const first = 'CREATE TABLE t (id INTEGER PRIMARY KEY, a TEXT, b TEXT); CREATE TABLE p (id UNIQUE)';

/** Rebuilds `t` with these definitions of `a` and `b`. */
function rebuild(columns = 'a TEXT, b TEXT'): string {
  return `CREATE TABLE new (id INTEGER PRIMARY KEY, ${columns});
    INSERT INTO new (id, a, b) SELECT id, a, b FROM t; DROP TABLE t; ALTER TABLE new RENAME TO t`;
}

/** Both lists follow `first`. A file that is in both has run already. */
function lossOf(applied: readonly string[], own: readonly string[]): string {
  const files = (all: readonly string[]) =>
    [first, ...all].map((sql, at) => ({
      name: `${at}.sql`,
      sql,
      isDue: at > 0 && !applied.includes(sql),
    }));
  return lossIn({ applied: files(applied), own: files(own) }) ?? '';
}

const [addC, addD] = ['ALTER TABLE t ADD c', 'ALTER TABLE t ADD d'] as const;
const index = 'CREATE UNIQUE INDEX i ON t (a)';
const plainIndex = 'CREATE INDEX i ON t (a)';
const trigger = (text: string): string =>
  `DROP TRIGGER IF EXISTS g; CREATE TRIGGER g AFTER DELETE ON t BEGIN SELECT '${text}'; END`;

type Case = readonly [applied: readonly string[], own: readonly string[], loss: RegExp];

const losses: Readonly<Record<string, Case>> = {
  'a column of another branch': [[addC], [rebuild()], /^1\.sql would delete the column t\.c with/],
  'a column that the same file adds again': [[addC], [`${rebuild()}; ${addC}`], /column t\.c/],
  'a column of a table that is renamed first': [
    [addC],
    ['ALTER TABLE t RENAME TO old; CREATE TABLE t (id); DROP TABLE old'],
    /column t\.c/,
  ],
  'a table that is dropped if it exists': [
    ['CREATE TABLE u (x)'],
    ['DROP TABLE IF EXISTS u; CREATE TABLE u (x)'],
    /delete the table u/,
  ],
  'an index': [[index], [rebuild()], /remove the index i, .* `DROP INDEX IF EXISTS i`/],
  'an index that the build has from a backport': [[index], [rebuild(), index], /the index i/],
  'an index of a table that is copied to another name': [
    [index],
    ['CREATE TABLE u AS SELECT id, a, b FROM t; DROP TABLE t'],
    /the index i/,
  ],
  'a revision of a trigger': [[trigger('x')], [trigger('y')], /the trigger g, .* --replace 1\.sql/],
  'a UNIQUE constraint': [[rebuild('a TEXT, b TEXT, UNIQUE (a, b)')], [rebuild()], /UNIQUE \(a, b/],
  'a NOT NULL': [[rebuild('a TEXT NOT NULL, b TEXT')], [rebuild()], /NOT NULL of t\.a/],
  'a default': [[rebuild("a TEXT DEFAULT 'x', b TEXT")], [rebuild()], /DEFAULT 'x' of t\.a/],
  'a foreign key': [
    [rebuild('a TEXT REFERENCES p (id), b TEXT')],
    [rebuild()],
    /foreign key from t\.a to p/,
  ],
  'a CHECK': [[rebuild('a, b CHECK (b > 1.5)')], [rebuild()], /CHECK \( b > 1 \. 5 \) of t/],
  'a collation': [
    [rebuild('a TEXT, b TEXT COLLATE NOCASE')],
    [rebuild()],
    /COLLATE nocase of t\.b/,
  ],
  'a type': [[rebuild('a TEXT, b REAL')], [rebuild()], /the type REAL of t\.b/],
  'an action of a foreign key': [
    [rebuild('a TEXT REFERENCES p (id) ON DELETE CASCADE, b TEXT')],
    [rebuild('a TEXT REFERENCES p (id), b TEXT')],
    /ON DELETE CASCADE of t\.a/,
  ],
  'the values of rows that it replaces': [
    [addC],
    ['INSERT OR REPLACE INTO t (id, a) SELECT id, trim(a) FROM t'],
    /write rows anew without the column t\.c/,
  ],
  'the values of rows that it deletes and inserts': [
    [addC],
    ['CREATE TABLE u AS SELECT id FROM t; DELETE FROM main.t; INSERT INTO t (id) SELECT id FROM u'],
    /write rows anew without the column t\.c/,
  ],
  'rows of a backport': [
    ['INSERT INTO p VALUES (1)'],
    ['DELETE FROM p', 'INSERT INTO p VALUES (1)'],
    /delete rows of p/,
  ],
  'the parent of a foreign key': [
    ['CREATE TABLE u (x REFERENCES p (id))'],
    ['ALTER TABLE p RENAME TO old; CREATE TABLE p (id UNIQUE); DROP TABLE old'],
    /drop the table old, and so break the foreign key from u\.x/,
  ],
  'the table that a trigger writes': [
    ['CREATE TRIGGER g AFTER DELETE ON t BEGIN INSERT INTO p (id) VALUES (old.id); END'],
    ['DROP TABLE p'],
    /drop the table p, and so break the trigger g/,
  ],
  'its way where a backport has other words': [
    [addC],
    [`${addC} TEXT`],
    /duplicate column.* backport/,
  ],
  'the removal of an index': [
    [index, 'DROP INDEX i'],
    [index, `${rebuild()}; ${index}`, 'DROP INDEX i'],
    /bring back the index i/,
  ],
  ...Object.fromEntries(
    [
      'CREATE TABLE u (id, a, b, c, d); INSERT INTO u SELECT * FROM t',
      'CREATE TABLE u (id, a, b, c, d); INSERT INTO u (id, a, b, c, d) SELECT t.* FROM t',
      'DELETE FROM p WHERE (id, 1, 2, 3, 4) IN (SELECT * FROM t)',
      "INSERT INTO main.t VALUES (1, 'a', 'b', 'c', 'd')",
      "INSERT OR IGNORE INTO `t` AS row SELECT 1, 'a', 'b', 'c', 'd'",
    ].map((sql): [string, Case] => [
      `the order of values in ${sql}`,
      [[addD], [addC, addD, sql], /of t as \(id, a, b, c, d\), but they are \(id, a, b, d, c\)/],
    ]),
  ),
};
for (const [what, [applied, own, loss]] of Object.entries(losses))
  test(`a migration does not lose ${what} unnoticed`, () =>
    assert.match(lossOf(applied, own), loss));

const harmless: Readonly<Record<string, readonly [readonly string[], readonly string[]]>> = {
  'rebuilds another table': [['ALTER TABLE p ADD c'], [rebuild()]],
  'renames a table with an unknown column and index': [
    [addC, index],
    ['DROP TABLE p; ALTER TABLE t RENAME TO u; ALTER TABLE u RENAME a TO x'],
  ],
  'drops a column that it knows': [
    [addC, index],
    [addC, 'ALTER TABLE t DROP c'],
  ],
  'replaces an index by its name': [[index], ['DROP INDEX IF EXISTS i; CREATE INDEX i ON t (b)']],
  'deletes some rows, or inserts others': [
    [addC],
    ["INSERT INTO t (a) VALUES ('x'); DELETE FROM t WHERE a = ''; REPLACE INTO p VALUES (1)"],
  ],
  'loses an unknown index that is not unique': [[plainIndex], [rebuild()]],
  'deletes or updates rows that a subquery with * chooses': [
    [addD],
    [
      `DELETE FROM t WHERE id IN (SELECT id FROM (SELECT * FROM t));
      UPDATE t SET a = '' WHERE id IN (SELECT * FROM p)`,
    ],
  ],
  'gives up a table with an unknown index': [[index], ['DROP TABLE t']],
  'creates the lost index again': [[index], [rebuild(), index.replace('X', 'X IF NOT EXISTS')]],
  'drops the lost index by its name': [[index], [rebuild(), 'DROP INDEX IF EXISTS "I"']],
  'has had the lost index, and drops it': [[index], [rebuild(), index, `-- again\n${rebuild()}`]],
  'makes the same change in other words': [
    [rebuild("a TEXT DEFAULT 'x' CHECK (a <> ''), b TEXT")],
    [rebuild('`a` text default \'x\', `b` text, CONSTRAINT full CHECK("new"."a" <> \'\')')],
  ],
  'names its columns, or uses no value of a *': [
    [addD],
    [
      addC,
      addD,
      `INSERT INTO t (c, d) SELECT * FROM p, (SELECT 2);
       INSERT INTO p SELECT count(*) * 2 FROM t WHERE EXISTS (SELECT * FROM t);
       INSERT INTO t DEFAULT VALUES`,
    ],
  ],
};
for (const [what, [applied, own]] of Object.entries(harmless))
  test(`a migration may run if it ${what}`, () => assert.equal(lossOf(applied, own), ''));

const schemasOf = (own: readonly string[], present: readonly string[]) => ({
  expected: [first, ...own].join(';'),
  present: [first, ...present].join(';'),
});

function lackOf(own: readonly string[], present: readonly string[], user = {}): string {
  return misfitsOf(schemasOf(own, present), { code: '', isRunning: false, ...user })
    .flatMap(({ problem, missingIndex }) => (missingIndex ? [] : problem))
    .join('\n');
}

test('a build needs its unique indexes as they are, and its triggers and views in any revision', () => {
  const view = 'CREATE VIEW v (one) AS SELECT 1';
  assert.match(lackOf([index], []), /needs the index i/);
  assert.match(lackOf([index], [index.replace('UNIQUE', '')]), /needs the index i/);
  assert.match(lackOf([rebuild('a UNIQUE, b')], []), /needs UNIQUE \(a\) of t/);
  assert.match(lackOf([trigger('x')], []), /needs the trigger g/);
  assert.match(lackOf([view], []), /needs the view v/);
  assert.equal(lackOf([trigger('x'), view], [trigger('y'), `${view} + 1`]), '');
  assert.equal(lackOf([rebuild("a DEFAULT 'x' NOT NULL, b")], [index]), '');
});

test('a trigger that inserts by position needs its order of the columns', () => {
  const copying = 'CREATE TRIGGER g AFTER DELETE ON p BEGIN INSERT INTO t VALUES (1,2,3,4,5); END';
  assert.match(lackOf([addC, addD, copying], [addD, addC, copying]), /^the trigger g copies/);
  assert.equal(lackOf([addC, addD, copying], [addC, addD, copying, index]), '');
});

test('a build needs an index that is not unique only if a statement names it', () => {
  assert.equal(lackOf([plainIndex], []), '');
  assert.equal(lackOf([plainIndex], ['CREATE INDEX i ON t (a, b)'], { code: 'INDEXED BY i' }), '');
  assert.match(lackOf([plainIndex], [], { code: 'FROM t\\nINDEXED BY \\"I\\"' }), /the index i/);
});

test('what forbids a write whatever its values is refused for a running build, but not for a rollback', () => {
  const own = [rebuild("a DEFAULT 'x', b")];
  for (const [present, problem] of [
    ['ALTER TABLE t DROP b; ALTER TABLE t ADD b AS (a)', /t\.b, which would be generated/],
    ['ALTER TABLE t RENAME TO u; CREATE VIEW t AS SELECT * FROM u', /become a view/],
    [`${addC} DEFAULT ''; CREATE UNIQUE INDEX i ON t (c)`, /violate the index i/],
    [`${addC} DEFAULT ''; CREATE UNIQUE INDEX i ON t (nullif(c, ''))`, /^$/],
    [`${addC} DEFAULT ''; CREATE UNIQUE INDEX i ON t (c) WHERE c <> ''`, /^$/],
    [rebuild("a DEFAULT 'y', b").replace('KEY', 'KEY NOT NULL'), /^$/],
    [`${addC} CHECK (c > 0) REFERENCES p (id); CREATE UNIQUE INDEX i ON t (c)`, /^$/],
  ] as const) {
    assert.match(lackOf(own, [...own, present], { isRunning: true }), problem);
    assert.equal(lackOf(own, [...own, present]), '');
  }
});

test('what forbids only some values is a risk, and no reason to refuse', () => {
  const own = [rebuild("a DEFAULT 'x', b")];
  for (const [present, risk] of [
    [rebuild("a DEFAULT 'x' NOT NULL, b"), /NULL in t\.a/],
    [rebuild("a DEFAULT 'x', b NOT NULL"), /NULL in t\.b/],
    [rebuild('a, b'), /default of t\.a/],
    [rebuild("a DEFAULT 'x', b CHECK (b > 0)"), /violates CHECK/],
    [rebuild("a DEFAULT 'x', b REFERENCES p (id)"), /violates the foreign key/],
    [rebuild("a DEFAULT 'x', b").replace('INTEGER', 'INT'), /default of t\.id/],
    [`${addC} CHECK (c < b)`, /violates CHECK/],
  ] as const) {
    assert.equal(lackOf(own, [...own, present], { isRunning: true }), '');
    assert.match(risksOf(schemasOf(own, [...own, present])).join(), risk);
  }
});

test('a unique index and a revised CHECK are risks, and no reason to refuse', () => {
  const [own, present] = [[rebuild('a, b CHECK (b < 2)')], [rebuild('a, b CHECK (b < 3)'), index]];
  assert.equal(lackOf(own, present, { isRunning: true }), '');
  assert.deepEqual(risksOf(schemasOf(own, present)), [
    'violates CHECK ( b < 3 ) of t',
    'violates the index i',
  ]);
  assert.deepEqual(risksOf(schemasOf([], [addC, plainIndex])), []);
});
