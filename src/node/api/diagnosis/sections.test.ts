// The bytes of reports, which nodes of different releases exchange.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sampleNodeReport, sampleReplicaReport } from '../../../../test/support/sample-reports.ts';
import { decode, encode } from '../../../base/codec.ts';
import { sections } from './sections.ts';

test('reports keep their format', () => {
  const node =
    '0161013105010145016d0102030405027b7d010607010801f40309010a0b010101660c0101620103623a31000d01017801010101630e01010f10017011010179';
  const replicas =
    '01010161030201016101016101016201016305040301060708090101620a0b010c0d0004686f6c6401016b010145016d';
  const stranded = [{ partitionId: 2, machine: 'm', index: 9, tables: [{ table: 't', count: 3 }] }];
  const cases = [
    [sections.node, node, sampleNodeReport],
    [sections.replicas, replicas, [sampleReplicaReport]],
    [sections.stranded, '0102016d0901017403', stranded],
  ] as const;
  for (const [{ codec }, hex, report] of cases) {
    assert.deepEqual(decode<unknown>(codec, Buffer.from(hex, 'hex')), report);
    assert.equal(Buffer.from(encode<unknown>(codec, report)).toString('hex'), hex);
  }
});
