// The bytes of reports, which other releases read.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sampleNodeReport, sampleReplicaReport } from '../../../../test/support/sample-reports.ts';
import { decode } from '../../../base/codec.ts';
import { notesTopic } from './notes.ts';
import { nodeTopic, replicasTopic } from './topics.ts';

test('reports keep their format', () => {
  const node =
    '0161013105010145016d0102030405027b7d010607010801f40309010a0b010101660c0101620103623a31000d01017801010101630e01010f10017011010179';
  const replicas =
    '01010161030201016101016101016201016305040301060708090101620a0b010c0d0004686f6c6401016b010145016d';
  assert.deepEqual(decode(nodeTopic.response, Buffer.from(node, 'hex')), sampleNodeReport);
  assert.deepEqual(decode(replicasTopic.response, Buffer.from(replicas, 'hex')), [
    sampleReplicaReport,
  ]);
  assert.deepEqual(decode(notesTopic.response, Buffer.from('03020102', 'hex')), {
    sharingIds: [1, 2],
    stranded: [],
    neededFrameBytes: 0,
    smallFrames: [],
    unsendable: [],
  });
  const limit = { nodeId: 'b', frameBytesMax: 4 };
  assert.deepEqual(
    decode(notesTopic.response, Buffer.from('1000000501016204010102030162016204', 'hex')),
    {
      sharingIds: [],
      stranded: [],
      neededFrameBytes: 5,
      smallFrames: [limit],
      unsendable: [{ partitionId: 1, index: 2, bytes: 3, follower: 'b', limit }],
    },
  );
});
