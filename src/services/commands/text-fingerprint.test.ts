// A fingerprint shows an edit of a command, and no new build of the same source.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { transformSync } from 'esbuild';
import { type Fingerprint, isEdited } from '../../ports/fingerprints.ts';
import { textFingerprint } from './text-fingerprint.ts';

function fingerprintOf(text: string): Fingerprint {
  const found = textFingerprint(text);
  assert.ok(found, text);
  return { version: 1, command: 'pay', isFrozen: false, ...found };
}

const differ = (one: string, other: string) => isEdited(fingerprintOf(one), fingerprintOf(other));

/** @param before other code of the bundle, which changes the names that the minifier gives */
function minified(text: string, before = ''): string {
  const source = `${before}; globalThis.marker = ${text}`;
  const { code } = transformSync(source, { minify: true, format: 'esm' });
  return code.slice(code.indexOf('marker=') + 'marker='.length).replace(/;\s*$/, '');
}

const withdraw = `(accounts, { id, cents }, context) => {
  // The fee is charged once a day.
  const account = accounts.get(id);
  if (account === undefined) return context.refuse('UNKNOWN');
  const fee = context.timeMs - account.chargedMs > 24 * 3_600_000 ? FEE : 0;
  if (!(account.cents >= cents + fee)) {
    return context.refuse('TOO_LITTLE', { cents, isFinal: true });
  }
  for (const item of account.items) item.count += 1;
  account.cents -= Math.round(cents + fee + 25);
  context.emit('paid', { id, text: \`paid \${cents}\` });
  return account.cents;
}`;

test('a fingerprint never changes, because nodes store and exchange it', () => {
  assert.deepEqual(textFingerprint(withdraw), {
    syntax: 'tax3XIzM/McE',
    isMinified: false,
    outsideCount: 1,
    operators: '+-',
    words: '1018004000520800010200000280010',
  });
});

test('comments, layout, names and what a bundler does to imports are no edit', () => {
  for (const [one, other] of [
    ['(s, n) => (s.n += n)', 'function add(state, count) { /* adds */ return state.n += count; }'],
    ['(s, n) => (s.n += n)', "add(a, b) {\n  return a['n'] += b\n}"],
    ['(s, { n }) => ({ n })', '(t, { n: e }) => ({ "n": e, })'],
    ['(s) => { const a = 1_000, b = undefined; }', '(s) => { let a = 1e3; let b = void 0 }'],
    ['(s) => { if (s.a) s.b(); }', '(s) => { if (s.a) { s.b() }; }'],
    ['(s) => draw(s)', '(s) => (0, import_ids.draw)(s)'],
    ['(s)=>(0,r.Z)(s,r.a)', '(e)=>(0,n.Ay)(e,n.b)'],
    ['(s) => { const f = () => 1; }', '(s) => { const f = __name(() => 1, "f"); }'],
    ['e=>[t,e.map(t=>t.a)]', 'e=>[n,e.map(t=>t.a)]'],
    ['(s) => { a: for (;;) break a; }', '(s) => { outer: for (;;) break outer; }'],
  ] as const)
    assert.equal(differ(one, other), false, `${one} and ${other}`);
});

const edits = [
  ['+ 25', '+ 30'],
  ['-= Math', '-= 2 * Math'],
  ['.chargedMs', '.paidMs'],
] as const;
/** A minifier rewrites such things by itself, so they show only between texts of one form. */
const fineEdits = [
  ['>= cents', '> cents'],
  ['context.timeMs - account.chargedMs', 'account.chargedMs - context.timeMs'],
  ['if (!(account', 'if ((account'],
  ['Math.round(cents + fee', 'Math.round(cents + cents'],
  ["'UNKNOWN'", "'ABSENT'"],
  ['isFinal: true', 'isFinal: false'],
  ['24 *', '12 *'],
] as const;

test('another number, operator, condition, property or variable is an edit', () => {
  for (const [from, to] of [...edits, ...fineEdits]) {
    const edited = withdraw.replace(from, to);
    assert.ok(differ(withdraw, edited), to);
    assert.ok(differ(minified(withdraw), minified(edited)), `${to}, minified`);
  }
});

test("a minifier's next build is no edit, and neither is its first", () => {
  const first = minified(withdraw, 'let FEE = globalThis.fee');
  const next = minified(withdraw, `let a = f('zzzzzzzzqqqqqqq'), FEE = g(a, a, a); h(a)`);
  assert.notEqual(first, next);
  assert.ok(!differ(first, next));
  assert.ok(!differ(withdraw, first));
  assert.ok(!differ(minified(withdraw.replace('FEE', '50')), withdraw));
  for (const [from, to] of edits)
    assert.ok(differ(withdraw, minified(withdraw.replace(from, to))), to);
});

test('a minifier may begin to inline a helper, and lose nothing', () => {
  const calling = '(e,t)=>e.cents+=t-n(t)';
  assert.ok(!differ(calling, '(e,t)=>e.cents+=t-Math.round(3*t/100)'));
  assert.ok(!differ('(s, c) => (s.cents += c - fee(c))', '(e,t)=>e.cents+=t-Math.round(3*t/100)'));
  for (const edited of ['(e,t)=>e.cents+=t', '(e,t)=>e.euros+=t-5', '(e,t)=>e.cents+=t-r*n(t)'])
    assert.ok(differ(calling, edited), edited);
});

test('a short property and a global function count in a plain text', () => {
  assert.ok(differ('(s) => s.n * RATES.eu', '(s) => s.n * RATES.us'));
  assert.ok(differ('(s) => encodeURI(s.n)', '(s) => encodeURIComponent(s.n)'));
});

test('a function without a text has no fingerprint', () => {
  assert.equal(textFingerprint(String(Math.max)), undefined);
  assert.equal(textFingerprint(String((() => 1).bind(undefined))), undefined);
});
