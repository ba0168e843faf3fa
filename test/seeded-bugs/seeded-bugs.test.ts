// The seeded bugs fit the sources of today. That the simulator finds them is tested in
// ../simulation/seeded-bugs.test.ts.

import assert from 'node:assert/strict';
import { stripTypeScriptTypes } from 'node:module';
import path from 'node:path';
import { test } from 'node:test';
import { seededBugs } from './catalogue.ts';
import { changed } from './change.ts';
import { readSources, seeded } from './places.ts';

const sources = readSources(path.join(import.meta.dirname, '../..'));

test('every seeded bug changes the sources and leaves a program that parses (slow)', () => {
  for (const bug of seededBugs) {
    const files = seeded(bug, sources);
    assert.ok(files.size > 0, bug.id);
    for (const [file, text] of files) {
      assert.notEqual(text, sources.get(file), bug.id);
      assert.doesNotThrow(() => stripTypeScriptTypes(text), `${bug.id}: ${file}`);
    }
  }
});

// Places are counted, so an edit of a function can move a bug to where it does no harm, or another.
// If a line was only rewritten, run this file with --test-update-snapshots.
test('every seeded bug still changes the line for which it was written (slow)', (t) => {
  const lines = seededBugs.flatMap((bug) =>
    bug.places
      .filter(({ change }) => !('returns' in change || 'first' in change))
      .flatMap((place) => [...seeded({ ...bug, places: [place] }, sources)])
      .map(([file, text]) => {
        const after = text.split('\n');
        const before = sources.get(file)?.split('\n');
        return `${bug.id}: ${before?.find((line, at) => line !== after[at])?.trim()}\n`;
      }),
  );
  const file = path.join(import.meta.dirname, 'changed-lines.txt');
  t.assert.fileSnapshot(lines.join(''), file, { serializers: [String] });
});

test('a seeded bug has a name of its own and one sentence', () => {
  assert.equal(new Set(seededBugs.map(({ id }) => id)).size, seededBugs.length);
  for (const { id, says } of seededBugs) {
    assert.match(id, /^[a-z0-9]+(?:-[a-z0-9]+)*$/);
    assert.match(says, /^[A-Z][^.]*\.$/, id);
  }
});

test('a change is found by the name of its function and by syntax', () => {
  const source = `
    const other = () => { if (a) b(); };
    async function f(a: number): Promise<number> {
      if (a > 1 && a < 9) await g.sync();
      state.value = a;
      return h({ sync: true }, a <= 2 ? 1 : list.every(isGood));
    }`;
  const bodyWith = (change: Parameters<typeof changed>[2]): string =>
    changed(source, 'f', change).split('Promise<number> ')[1]?.replaceAll(/\s+/g, ' ') ?? '';
  assert.match(bodyWith({ condition: 'always' }), /if \(true\) await/);
  assert.match(bodyWith({ condition: 'never', at: 2 }), /, false \? 1/);
  assert.match(bodyWith({ only: 'left', of: '&&' }), /if \(\(a > 1\)\) await/);
  assert.match(bodyWith({ replace: '<', by: '<=' }), /a <= 9/);
  assert.match(bodyWith({ replace: 'every', by: 'some' }), /list\.some\(isGood\)/);
  assert.match(bodyWith({ without: 'sync' }), /a < 9\) ; state/);
  assert.match(bodyWith({ without: 'value' }), /; ; return/);
  assert.match(bodyWith({ property: 'sync', is: 'false' }), /\{ sync: false \}/);
  assert.match(bodyWith({ first: 'a = 0;' }), /^\{a = 0; if/);
  assert.equal(bodyWith({ returns: '0' }), '{ return 0; }');
});

test('a function or place that is not there, or a function that is there twice, is an error', () => {
  const source = 'function f() { g(); } const g = () => 1; class C { g() {} }';
  assert.throws(() => changed(source, 'h', { returns: '1' }), /no function h/);
  assert.throws(() => changed(source, 'g', { returns: '1' }), /several functions g/);
  assert.throws(() => changed(source, 'f', { condition: 'always' }), /0 places/);
  const [bug = assert.fail('there are seeded bugs')] = seededBugs;
  assert.throws(() => seeded(bug, new Map()), /was it renamed/);
});
