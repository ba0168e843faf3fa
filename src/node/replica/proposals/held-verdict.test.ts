// The table of docs/internals/admission-control.md, row by row.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type HeldFacts, heldVerdict } from './held-verdict.ts';

const doubtful: HeldFacts = {
  restMs: 3_000,
  timeoutMs: 5_000,
  queueMs: 2_991,
  baseMs: 10,
  lowestMs: 20,
  isOverloaded: true,
  isShed: false,
  isAlone: false,
};

const rows: readonly [string, Partial<HeldFacts>, string][] = [
  ['that has time', { queueMs: 2_990, isShed: true }, 'admit'],
  ['near its deadline', { restMs: 269, isAlone: true }, 'refuse'],
  ['near its deadline, while nothing is answered', { restMs: 269, isOverloaded: false }, 'wait'],
  ['that is shed', { isShed: true }, 'refuse'],
  ['that is shed, alone and late', { isShed: true, isAlone: true, restMs: 2_500 }, 'refuse'],
  ['that is shed, but alone and early', { isShed: true, isAlone: true }, 'admit'],
  ['that is shed, while nothing is answered', { isShed: true, isOverloaded: false }, 'wait'],
  ['in doubt, and alone', { isAlone: true, restMs: 270 }, 'admit'],
  ['in doubt, behind others', {}, 'wait'],
];
for (const [what, facts, verdict] of rows)
  test(`a held write ${what}: ${verdict}`, () => {
    assert.equal(heldVerdict({ ...doubtful, ...facts }), verdict);
  });
