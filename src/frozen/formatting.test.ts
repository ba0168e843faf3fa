// Which edits of source text count as formatting.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { tokenHash, unformattedSql } from './formatting.ts';

const dollar = '$';

test('comments and what a formatter changes leave the hash as it is', () => {
  for (const [one, other] of [
    ['a+b', '\uFEFFa /* it\'s */ +\r\n b// "sum"\n'],
    ['f(a, [b], { c })', 'f(\n  a,\n  [b,],\n  {c,},\n);'],
    [`say('it\\'s "so"')`, 'say("it\'s \\"so\\"")'],
    ['const f = x => x\nf(1)', 'const f = (x) => x;\nf(1);'],
    ['if (a) { return }', 'if (a) {\n  return;\n}'],
    ['for (let a = 0; a < 1; a++) { f(a) }', 'for(let a=0;a<1;a++){f(a);}'],
    ["/[`'/]/.test(a) // one", "/[`'/]/.test( a ) // other"],
    [`\`a${dollar}{f({b})}c\` + d`, `\`a${dollar}{ f({ b }) }c\`+d // e`],
    ['a / b / c', 'a/b/c'],
  ] as const)
    assert.equal(tokenHash(one), tokenHash(other), other);
});

test('an edit of what the code does changes the hash', () => {
  for (const [one, other] of [
    ['cents * 19', 'cents * 1.19'],
    ["'a b'", "'a  b'"],
    ["'http://a'", "'http://b'"],
    ["'\\n'", "'n'"],
    ['x = /a b/', 'x = /ab/'],
    ['x = /\\/\\//.test(a)', 'x = /\\/\\//.test(b)'],
    [`\`${dollar}{a ? \`http://b\` : c}\``, `\`${dollar}{a ? \`http://d\` : c}\``],
    [`\`${dollar}{a} b\``, `\`${dollar}{a}b\``],
    ['a - -b', 'a--\nb'],
    ['if (a); b()', 'if (a) b()'],
    ['for (a; ; b) c()', 'for (; a; b) c()'],
    ['return\na', 'return a'],
    ['(a + b) * c', 'a + b * c'],
  ] as const)
    assert.notEqual(tokenHash(one), tokenHash(other), other);
});

test('the hash is the one that folders of builds have stored', () => {
  assert.equal(tokenHash("export const f = (a) => { return [a, 'b',]; };"), 'f648912f9954e06d');
});

test('SQL loses its comments, layout and case, but not within quotes', () => {
  assert.equal(
    unformattedSql("-- it's\nCREATE TABLE t(\n  a /* b */ DEFAULT '--  X'\n);"),
    "create table t ( a default '--  X' ) ;",
  );
});
