// The bytes of reports, as release 0.12.0 sends and reads them.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sampleNodeReport, sampleReplicaReport } from '../../../../test/support/sample-reports.ts';
import { decode, encode } from '../../../base/codec.ts';
import { formerTopics } from './former-topics.ts';

test('reports keep their format', () => {
  const node =
    '0161013105010145016d0102030405027b7d010607010801f40309010a0b010101660c0101620103623a31000d01017801010101630e01010f10017011010179';
  const replicas =
    '01010161030201016101016101016201016305040301060708090101620a0b010c0d0004686f6c6401016b010145016d';
  const stranded = [{ partitionId: 2, machine: 'm', index: 9, tables: [{ table: 't', count: 3 }] }];
  const cases = [
    [formerTopics.node, node, sampleNodeReport],
    [formerTopics.replicas, replicas, [sampleReplicaReport]],
    [formerTopics.stranded, '0a000102016d0901017403', stranded],
  ] as const;
  for (const [topic, hex, report] of cases) {
    const codec = topic?.response ?? assert.fail('the topic is there');
    assert.deepEqual(decode<unknown>(codec, Buffer.from(hex, 'hex')), report);
    assert.equal(Buffer.from(encode<unknown>(codec, report)).toString('hex'), hex);
  }
});

test('the partitions that only 0.12.0 lists before the stranded rows are passed over', () => {
  const codec = formerTopics.stranded?.response ?? assert.fail('the topic is there');
  assert.deepEqual(decode(codec, Buffer.from('0402010200', 'hex')), []);
});
