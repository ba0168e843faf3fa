// The reports about stores travel in the format that earlier releases read.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { decode, encode, flag, list, optional, record, text, whole } from '../../../base/codec.ts';
import type { StoreReport } from './facts.ts';
import { storeReportsCodec } from './store-reports.ts';

const fields = { kind: text, message: text, hasPeers: flag, isGivenUp: flag };
const released = list(record({ partitionId: whole, ...fields, failure: optional(text) }), 100);
const plain = {
  partitionId: 2,
  message: 'm',
  hasPeers: true,
  isGivenUp: false,
  failure: undefined,
};

test('each kind of report is sent as earlier releases send it, and read back', () => {
  const trouble = { ...plain, hasPeers: false, isGivenUp: true, failure: 'f' };
  const cases: [StoreReport, Partial<Omit<typeof trouble, 'partitionId'>>][] = [
    [{ ...trouble, kind: 'damaged' }, trouble],
    [{ ...plain, kind: 'full' }, {}],
    [{ ...plain, kind: 'locked' }, {}],
    [{ ...plain, kind: 'held' }, {}],
    [{ ...plain, kind: 'reopened' }, {}],
    [
      { partitionId: 2, kind: 'doubted', message: 'm', isGivenUp: true, failure: 'f' },
      { isGivenUp: true, failure: 'f' },
    ],
    [{ partitionId: 2, kind: 'missed', message: 'm' }, {}],
    [{ partitionId: 2, kind: 'sessions', message: 'm' }, {}],
    [{ partitionId: 2, kind: 'untaken', message: 'm', isCompacted: true }, { isGivenUp: true }],
    [{ partitionId: 2, kind: 'systemEntry', message: 'm', isCompacted: false }, {}],
    [{ partitionId: 2, kind: 'savedState' }, { message: '' }],
    [{ partitionId: 2, kind: 'noData', service: 'shop' }, { message: 'shop' }],
  ];
  for (const [report, sent] of cases) {
    const bytes = encode(released, [{ ...plain, ...sent, kind: report.kind }]);
    assert.deepEqual(encode(storeReportsCodec, [report]), bytes, report.kind);
    assert.deepEqual(decode(storeReportsCodec, bytes), [report]);
  }
});

test('a kind of a later release is left out', () => {
  assert.deepEqual(decode(storeReportsCodec, encode(released, [{ ...plain, kind: 'new' }])), []);
});
